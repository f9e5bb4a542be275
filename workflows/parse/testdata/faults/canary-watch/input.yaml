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
        steps: [{weight: 5}, {analyze: 5m}, {weight: 100}]
        analysis: [{name: errors, query: {prometheus: q}, every: 1h, pass: value < 0.01, watch: true}]
      next: b
      onFail: done
    b:
      deploy:
        environment: eu
        strategy: canary
        artifact: x
        analysis: [{name: errors, query: {prometheus: q}, every: 1m, pass: value < 0.01, watch: true}, {name: orders, query: {prometheus: q}, every: 1m, pass: value > 1.0}]
      next: done
      onFail: done
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: eu}
spec: {target: {local: {}}}
