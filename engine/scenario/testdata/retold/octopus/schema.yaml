# Previews a release's database changes. Schema changes need a database administrator's approval, and all others continue automatically.
# Ported from an Octopus Deploy process with automatic approvals: deployments/databases/common-patterns/automatic-approvals in OctopusDeploy/docs.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: schema}
spec:
  inputs: {bundle: {type: string}}
  initial: report
  states:
    report:
      task: dry-run
      environment: orders
      with: {bundle: '${{ inputs.bundle }}'}
      next: approve
      onFail: stopped
    approve:
      approval:
        quorum: [{role: dba, count: 1}]
        auto: '!report.commands.exists(c, c.matches("(?i)^(create|alter|drop) "))'
        binds: [report]
        expires: 1d
        message: '${{ report.commands.join("; ") }}'
      next: change
      onFail: stopped
    change:
      task: command
      environment: orders
      with: {run: [./migrate, '${{ inputs.bundle }}']}
      next: changed
      onFail: stopped
    changed: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
  notify:
    - {when: state == "approve", channel: databases}
    - {when: run.done, channel: databases}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: dry-run}
spec: {runs: repeatable, inputs: {bundle: string}, outputs: {commands: list(string)}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: orders}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: databases}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: databases}
spec:
  roles: {dba: {users: [marta]}}
  permissions: [{roles: [dba], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: new rows need nobody}
spec:
  workflow: schema
  inputs: {bundle: orders-12}
  tasks: {report: {outputs: {commands: ['insert into rates values (4)']}}}
  expect: {path: [report, approve, change, changed], outcome: succeeded, ends: 0s}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the administrator keeps a table}
spec:
  workflow: schema
  inputs: {bundle: orders-13}
  tasks: {report: {outputs: {commands: ['insert into rates values (4)', DROP TABLE orders]}}}
  people: [{at: 2h, user: marta, rejects: approve, comment: the accounts need it}]
  expect: {path: [report, approve, stopped], outcome: failed, notified: [{channel: databases, times: 2}]}
