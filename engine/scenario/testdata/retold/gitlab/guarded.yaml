# Protects production: main branch only, one run at a time, approval by another user, and a year-end freeze. A newer commit supersedes a waiting one.
# Ported from the deployment safety features of GitLab CI: doc/ci/environments/deployment_safety.md in gitlabhq/gitlabhq.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: guarded}
spec:
  inputs: {commit: {type: string}}
  concurrency: {key: guarded, policy: supersede}
  initial: build
  states:
    build:
      task: build
      with: {repository: 'https://git.acme.example/pay.git', commit: '${{ inputs.commit }}'}
      next: production
      onFail: stopped
    production:
      deploy: {environment: production, strategy: rolling, artifact: '${{ build.digest }}'}
      next: released
      onFail: stopped
    released: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  windows: {freeze: [{from: '2026-12-19', to: '2027-01-03', reason: year end}]}
  require:
    - {name: main, expression: artifact.branch == "main", message: '${{ artifact.branch }} is not main'}
    - {name: four eyes, expression: 'approvals.exists(a, "maintainer" in a.roles && a.user != run.requestedBy)', message: another maintainer must approve}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: pay}
spec:
  roles: {maintainer: {users: [ana, li]}}
  permissions: [{roles: [maintainer], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the other maintainer lets it in}
spec:
  workflow: guarded
  inputs: {commit: 1f2e3d}
  facts: {requestedBy: ana, branch: main}
  people:
    - {at: 10m, user: ana, approves: production}
    - {at: 20m, user: li, approves: production}
  expect: {path: [build, production, released], outcome: succeeded, ends: 20m}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: another branch stays outside}
spec:
  workflow: guarded
  inputs: {commit: 1f2e3d}
  facts: {requestedBy: ana, branch: idea}
  expect: {path: [build, production], waits: production}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a newer commit replaces one that still waits}
spec:
  workflow: guarded
  inputs: {commit: 1f2e3d}
  key: {lockedFor: 1h, wantedAt: 10m}
  expect: {outcome: superseded, ends: 10m, effects: []}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: it waits for the end of the freeze}
spec:
  workflow: guarded
  start: 2026-12-30T12:00:00Z
  inputs: {commit: 1f2e3d}
  facts: {requestedBy: ana, branch: main}
  people: [{at: 110h, user: li, approves: production}]
  expect: {path: [build, production, released], outcome: succeeded, ends: 110h}
