# Promotes the version that is live in the development cluster to production, and keeps the old version running until the new one is verified.
# Ported from a Spinnaker pipeline that finds its image in a cluster: lab 3 in spinnaker/workshops.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: promoted}
spec:
  initial: find
  states:
    find:
      task: running
      with: {cluster: development}
      next: production
      onFail: stopped
    production:
      deploy: {environment: production, strategy: blue-green, artifact: '${{ find.digest }}', with: {bake: 10m}}
      next: promoted
      onFail: stopped
    promoted: {final: succeeded, message: '${{ find.digest }} since ${{ find.since }}'}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: running}
spec: {runs: repeatable, inputs: {cluster: string}, outputs: {digest: string, since: string}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: development}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {promotesFrom: development}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the image of the development cluster}
spec:
  workflow: promoted
  environments: {development: {deployed: 'sha256:aa', succeeded: ['sha256:aa']}}
  tasks: {find: {outputs: {digest: 'sha256:aa', since: yesterday}}}
  expect: {path: [find, production, promoted], outcome: succeeded, effects: [{task: find}, {task: production, with: {artifact: 'sha256:aa'}}]}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: an image that has not succeeded there goes nowhere}
spec:
  workflow: promoted
  tasks: {find: {outputs: {digest: 'sha256:by-hand'}}}
  expect: {path: [find, production], waits: production}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: it does not become healthy and the old version stays}
spec:
  workflow: promoted
  environments: {development: {succeeded: ['sha256:aa']}, production: {deployed: 'sha256:old'}}
  tasks: {find: {outputs: {digest: 'sha256:aa'}}, production: {after: 3m, fails: {code: unhealthy}}}
  expect: {path: [find, production, stopped], outcome: failed, ends: 3m}
