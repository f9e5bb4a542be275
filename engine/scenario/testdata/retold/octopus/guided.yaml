# Updates web servers one at a time. If one fails, a user chooses to retry, to skip or, by rejecting, to stop. The other servers keep serving.
# Ported from an Octopus Deploy rolling deployment with guided failures: deployments/patterns/rolling-deployments in OctopusDeploy/docs.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: guided}
spec:
  inputs: {bundle: {type: string}}
  initial: farm
  states:
    farm:
      forEach:
        in: '["web1", "web2", "web3"]'
        as: machine
        do: {workflow: {name: server, inputs: {machine: '${{ machine }}', bundle: '${{ inputs.bundle }}'}}}
        maxParallel: 1
      next: updated
      onFail: stopped
    updated: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: server}
spec:
  title: ${{ inputs.machine }}
  inputs: {machine: {type: string}, bundle: {type: string}}
  initial: drain
  states:
    drain: {task: command, with: {run: [./balancer, remove, '${{ inputs.machine }}']}, next: install, onFail: ask}
    install: {task: command, with: {run: [./install, '${{ inputs.machine }}', '${{ inputs.bundle }}']}, next: serve, onFail: ask}
    serve: {task: command, with: {run: [./balancer, add, '${{ inputs.machine }}']}, next: done, onFail: ask}
    ask:
      approval:
        rule: 'approvals.exists(a, a.comment in ["retry", "skip"])'
        message: '${{ run.error.message }}; approve with the comment retry or skip, or reject'
        expires: 4h
      transitions:
        - {when: 'outcome == "succeeded" && ask.approvals.exists(a, a.comment == "retry")', to: drain}
        - {when: outcome == "succeeded", to: skipped}
        - {to: failed}
    done: {final: succeeded}
    skipped: {final: succeeded, message: it stays out of the balancer}
    failed: {final: failed, message: '${{ inputs.machine }}: ${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: web}
spec:
  roles: {operator: {users: [li]}}
  permissions: [{roles: [operator], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: one is tried again and one is left out}
spec:
  workflow: guided
  inputs: {bundle: shop-4}
  tasks:
    farm.web2.install: [{fails: {code: exit, message: disk full}}, {after: 1m}]
    farm.web3.install: {fails: {code: exit, message: no answer}}
  people:
    - {at: 10m, user: li, approves: farm.web2.ask, comment: retry}
    - {at: 20m, user: li, approves: farm.web3.ask, comment: skip}
  expect: {path: [farm, updated], outcome: succeeded, ends: 20m}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a rejection leaves the last one as it is}
spec:
  workflow: guided
  inputs: {bundle: shop-4}
  tasks: {farm.web2.install: {fails: {code: exit, message: disk full}}}
  people: [{at: 10m, user: li, rejects: farm.web2.ask}]
  expect: {path: [farm, stopped], outcome: failed, ends: 10m}
