# Runs a long test against a database in a dedicated namespace, and deletes the namespace regardless of the result.
# Ported from an Argo workflow with an exit handler: run/lib/argo.jsonnet in pingcap/tipocket.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: chaos}
spec:
  title: chaos ${{ inputs.case }}
  inputs:
    case: {type: string, enum: [bank, ledger, append]}
    disturb: {type: list(string), default: [kill, partition]}
  initial: prepare
  states:
    prepare:
      task: command
      with: {run: [./namespace, create, '${{ run.id }}']}
      next: play
      onFail: broken
    play:
      forEach:
        in: inputs.disturb
        as: fault
        do: {task: command, with: {run: [./chaos, '${{ inputs.case }}', '${{ fault }}', '${{ run.id }}']}, timeout: 6h}
        maxParallel: 1
      next: sound
      onFail: broken
    sound: {final: succeeded}
    broken: {final: failed, message: '${{ run.error.message }}'}
  finally:
    - {task: command, with: {run: [./logs, save, '${{ run.id }}']}, when: run.outcome == "failed"}
    - {task: command, with: {run: [./namespace, delete, '${{ run.id }}']}}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: chaos}
spec:
  roles: {tester: {users: [li]}}
  permissions: [{roles: [tester], allow: [run.start, run.cancel]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: two faults one after the other and nothing is left}
spec:
  workflow: chaos
  inputs: {case: bank}
  tasks: {play.kill: {after: 2h}, play.partition: {after: 3h}}
  expect:
    path: [prepare, play, sound]
    outcome: succeeded
    effects: [{task: prepare}, {task: play.kill}, {task: play.partition, at: 2h}, {task: finally.2, at: 5h}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: money is lost and the logs are kept}
spec:
  workflow: chaos
  inputs: {case: bank}
  tasks: {play.kill: {after: 1h, fails: {code: exit, message: the sum is 98 and not 100}}}
  expect:
    path: [prepare, play, broken]
    outcome: failed
    effects: [{task: prepare}, {task: play.kill}, {task: finally.1}, {task: finally.2}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a cancel deletes the namespace too}
spec:
  workflow: chaos
  inputs: {case: ledger}
  tasks: {play.kill: {after: 5h}}
  people: [{at: 1h, user: li, cancels: true}]
  expect: {outcome: cancelled, effects: [{task: prepare}, {task: play.kill}, {task: finally.2, at: 1h}]}
