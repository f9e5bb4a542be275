# Sends 10% of the traffic to a new version and compares it with the old one. A poor score rolls it back. A marginal score needs approval, as does the first release, which has no baseline.
# Ported from a Spinnaker pipeline with canary analysis: src/foremast/templates/pipeline/pipeline_kubernetes_canary.json.j2 in foremast/foremast.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: scored}
spec:
  inputs: {artifact: {type: string}}
  initial: confirm
  states:
    confirm:
      approval: {quorum: [{role: releaser, count: 1}], binds: [inputs.artifact], expires: 8h}
      next: canary
      onFail: declined
    canary:
      deploy:
        environment: production
        strategy: canary
        artifact: '${{ inputs.artifact }}'
        steps: [{weight: 10}, {analyze: 30m}, {weight: 100}]
        analysis:
          - {name: errors, compare: errors, query: {prometheus: 'http_errors{run="${{ deployment.run }}"}'}, total: 'http_requests{run="${{ deployment.run }}"}', every: 5m}
          - {name: latency, query: {prometheus: 'http_latency:p95{commit="${{ artifact.commit }}"}'}, every: 5m, pass: value <= baseline * 1.05, fail: value > baseline * 1.25}
      next: released
      onInconclusive: judge
      onFail: stopped
    judge:
      approval: {quorum: [{role: releaser, count: 1}], binds: [canary], expires: 1h, message: the metrics do not decide}
      next: finish
      onFail: undo
    finish: {deploy: {resume: canary}, next: released, onFail: undo}
    undo: {compensate: [canary], next: stopped, onFail: stuck}
    released: {final: succeeded}
    declined: {final: rejected}
    stopped: {final: failed, message: '${{ run.error.message }}'}
    stuck: {final: failed, page: releaser}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: releases}
spec:
  roles: {releaser: {users: [ana, li]}}
  permissions: [{roles: [releaser], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: as good as the old version}
spec:
  workflow: scored
  inputs: {artifact: 'sha256:aa'}
  tasks: {canary.errors: {outputs: {value: 0.2, baseline: 0.2}}, canary.latency: {outputs: {value: 101.0, baseline: 100.0}}}
  people: [{at: 5m, user: ana, approves: confirm}]
  expect: {path: [confirm, canary, released], outcome: succeeded, ends: 35m}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: slower from the third sample on}
spec:
  workflow: scored
  inputs: {artifact: 'sha256:aa'}
  tasks:
    canary.errors: {outputs: {value: 0.2, baseline: 0.2}}
    canary.latency: [{times: 2, outputs: {value: 100.0, baseline: 100.0}}, {outputs: {value: 180.0, baseline: 100.0}}]
  people: [{at: 5m, user: ana, approves: confirm}]
  expect: {path: [confirm, canary, stopped], outcome: failed}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the first release has no baseline and a person lets it go}
spec:
  workflow: scored
  inputs: {artifact: 'sha256:aa'}
  tasks: {canary.errors: {outputs: {value: 0.2, baselineTotal: 0}}, canary.latency: {outputs: {value: 100.0, baseline: null}}}
  people: [{at: 5m, user: ana, approves: confirm}, {at: 50m, user: li, approves: judge}]
  expect: {path: [confirm, canary, judge, finish, released], outcome: succeeded, ends: 50m}
