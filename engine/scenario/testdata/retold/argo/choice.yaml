# Deploys to a trial environment, then requests approval. The approver's comment sets the number of production instances.
# Ported from an Argo workflow that takes parameters while it is suspended: examples/Intermediate-parameters.yaml in argoproj/argo-workflows.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: choice}
spec:
  inputs: {artifact: {type: string}}
  initial: trial
  states:
    trial:
      deploy: {environment: trial, strategy: recreate, artifact: '${{ inputs.artifact }}'}
      next: ask
      onFail: stopped
    ask:
      approval:
        rule: 'approvals.exists(a, "operator" in a.roles && a.comment.matches("^[1-9]$"))'
        message: look at ${{ trial.url }} and comment with the number of instances, 1 to 9
        binds: [inputs.artifact]
        expires: 1d
      next: production
      onReject: kept
      onExpire: kept # no response counts as a rejection
    production:
      deploy:
        environment: production
        strategy: blue-green
        artifact: '${{ inputs.artifact }}'
        with: {instances: '${{ int(ask.approvals[0].comment) }}'}
      next: released
      onFail: stopped
    released: {final: succeeded}
    kept: {final: succeeded, message: it stays in the trial environment}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: trial}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: choice}
spec:
  roles: {operator: {users: [ana, li]}}
  permissions: [{roles: [operator], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a person says yes and four}
spec:
  workflow: choice
  inputs: {artifact: 'sha256:aa'}
  people: [{at: 1h, user: ana, approves: ask, comment: '4'}]
  expect:
    path: [trial, ask, production, released]
    outcome: succeeded
    effects: [{task: trial}, {task: production, with: {instances: 4}}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a no is no failure}
spec:
  workflow: choice
  inputs: {artifact: 'sha256:aa'}
  people: [{at: 1h, user: li, rejects: ask}]
  expect: {path: [trial, ask, kept], outcome: succeeded}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a yes without a number is not enough}
spec:
  workflow: choice
  inputs: {artifact: 'sha256:aa'}
  people: [{at: 1h, user: ana, approves: ask, comment: fine}]
  expect: {path: [trial, ask, kept], outcome: succeeded, ends: 24h}
