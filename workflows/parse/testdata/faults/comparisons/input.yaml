apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: a
  states:
    a:
      deploy:
        environment: eu
        strategy: canary
        artifact: x
        steps: [{weight: 0}, {analyze: 5m}, {weight: 100}]
        analysis:
          - {name: both, compare: errors, pass: value < 0.01, watch: true}
          - {name: untotaled, compare: errors, query: {prometheus: 'bad{c="${{ artifact.commit }}"}'}}
          - {name: other, compare: latency, query: {router: p99}}
          - {name: http, compare: errors, query: {http: 'https://shop.acme.example/${{ artifact.commit }}'}}
          - {name: cold, compare: latency, warmup: 4m, minRequests: 5}
          - {name: rate, compare: latency, query: {prometheus: 'sum(rate(seconds_bucket{run="${{ deployment.run }}"}[1m]))'}}
          - {name: count, compare: latency, query: {prometheus: 'seconds_count{run="${{ deployment.run }}"}'}}
          - {name: rule, query: {router: p99}, every: 1m, pass: value < 1.0, warmup: 1m}
      next: b
      onFail: done
    b: {deploy: {environment: cluster, strategy: canary, artifact: x, analysis: auto}, next: c, onFail: done}
    c: {release: {flag: f, environment: eu, analysis: auto}, next: done, onFail: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: eu}
spec: {}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: cluster}
spec: {target: {command: {apply: ['true'], shift: ['true']}}}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: f}
spec: {}
