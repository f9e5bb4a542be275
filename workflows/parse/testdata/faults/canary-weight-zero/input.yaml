apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: a
  states:
    a: {deploy: {environment: eu, strategy: canary, artifact: x, steps: [{weight: 0}, {pause: 5m}, {weight: 0}, {weight: 100}]}, next: b, onFail: done}
    b: {deploy: {environment: eu, strategy: canary, artifact: x, steps: [{}, {weight: 0, pause: 5m}, {weight: 100}]}, next: done, onFail: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: eu}
spec: {target: {local: {}}}
