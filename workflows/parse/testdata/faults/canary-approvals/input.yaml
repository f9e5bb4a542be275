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
        steps:
          - {weight: 5}
          - {approval: {environments: [eu], quorum: [{role: nobody, count: 1}], binds: [b], expires: 1h}}
          - {approval: {rule: 'aprovals.size() > 0'}}
          - {approval: {expires: 1h}, pause: 5m}
          - {weight: 100}
      next: b
      onReject: done
      onFail: done
    b: {deploy: {environment: eu, strategy: canary, artifact: x}, next: done, onReject: done, onFail: done}
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: eu}
spec: {target: {local: {}}}
