# Rolls out two components of an application together and monitors them for 15 minutes. If one fails or an alert fires, both are rolled back.
# Ported from a Spinnaker pipeline with an Undo Rollout stage: the guide to automated rollbacks in spinnaker/spinnaker.github.io.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: undone}
spec:
  inputs: {api: {type: string}, worker: {type: string}}
  initial: rollout
  states:
    rollout:
      parallel:
        api: {deploy: {environment: api, strategy: rolling, artifact: '${{ inputs.api }}'}}
        worker: {deploy: {environment: worker, strategy: rolling, artifact: '${{ inputs.worker }}'}}
      next: watch
      onFail: undo
    watch:
      wait: {for: 15m}
      events: [{event: com.acme.alert.firing, when: 'event.data.service in ["api", "worker"]', to: undo}]
      next: released
    undo: {compensate: [rollout], next: wentBack, onFail: stuck}
    released: {final: succeeded}
    wentBack: {final: failed, message: both parts are as they were}
    stuck: {final: failed, page: oncall}
  onCancel: undo
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: api}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: worker}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: oncall}
spec:
  roles: {oncall: {users: [li]}}
  permissions: [{roles: [oncall], allow: [run.start, run.cancel]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a quiet quarter of an hour}
spec:
  workflow: undone
  inputs: {api: 'sha256:aa', worker: 'sha256:bb'}
  events: [{at: 5m, type: com.acme.alert.firing, data: {service: mail}}]
  expect: {path: [rollout, watch, released], outcome: succeeded, ends: 15m}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: an alert takes both parts back}
spec:
  workflow: undone
  inputs: {api: 'sha256:aa', worker: 'sha256:bb'}
  environments: {api: {deployed: 'sha256:a0'}, worker: {deployed: 'sha256:b0'}}
  events: [{at: 5m, type: com.acme.alert.firing, data: {service: worker}}]
  expect:
    path: [rollout, watch, undo, wentBack]
    outcome: failed
    effects: [{task: rollout.api}, {task: rollout.worker}, {task: undo.rollout.worker}, {task: undo.rollout.api}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: one part fails and the other one follows it back}
spec:
  workflow: undone
  inputs: {api: 'sha256:aa', worker: 'sha256:bb'}
  environments: {api: {deployed: 'sha256:a0'}, worker: {deployed: 'sha256:b0'}}
  tasks: {rollout.worker: {after: 2m, fails: {code: crash_loop}}}
  expect: {path: [rollout, undo, wentBack], outcome: failed, effects: [{task: rollout.api}, {task: rollout.worker}, {task: undo.rollout.api, with: {artifact: 'sha256:a0'}}]}
