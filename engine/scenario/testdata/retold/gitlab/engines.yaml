# Tests an installer with the most common engines, then with one that is allowed to fail, and with the rare ones only at a maintainer's request.
# Ported from a GitLab CI matrix with allowed failures and manual jobs: .gitlab-ci/molecule.yml in kubernetes-sigs/kubespray.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: engines}
spec:
  inputs: {commit: {type: string}, repository: {type: string, default: 'https://git.acme.example/installer.git'}}
  initial: common
  states:
    common:
      forEach:
        in: '["none", "docker", "containerd"]'
        as: engine
        do: {task: command, pool: metal, with: {run: [./molecule, '${{ engine }}'], repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}'}}
        failFast: true
      next: shaky
      onFail: red
    shaky:
      task: command
      pool: metal
      with: {run: [./molecule, crio], repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}'}
      transitions: [{to: ask}] # allowed to fail
    ask:
      approval: {quorum: [{role: maintainer, count: 1}], expires: 1h, message: test the rare engines too?}
      next: rare
      onReject: green
      onExpire: green
    rare:
      forEach:
        in: '["kata", "gvisor", "youki"]'
        as: engine
        do: {task: command, pool: metal, with: {run: [./molecule, '${{ engine }}'], repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}'}}
      next: green
      onFail: red
    green: {final: succeeded}
    red: {final: failed, message: '${{ run.error.state }}: ${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: installer}
spec:
  roles: {maintainer: {users: [ana, li]}}
  permissions: [{roles: [maintainer], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: green although one engine fails and nobody asks for more}
spec:
  workflow: engines
  inputs: {commit: 1f2e3d}
  tasks: {shaky: {after: 30m, fails: {code: exit}}}
  expect: {path: [common, shaky, ask, green], outcome: succeeded, ends: 90m}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a maintainer wants to know about the rare ones}
spec:
  workflow: engines
  inputs: {commit: 1f2e3d}
  people: [{at: 5m, user: ana, approves: ask}]
  tasks: {rare.gvisor: {after: 20m, fails: {code: exit, message: no sandbox}}}
  expect: {path: [common, shaky, ask, rare, red], outcome: failed, ends: 25m}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a common engine fails and the other tests stop}
spec:
  workflow: engines
  inputs: {commit: 1f2e3d}
  tasks: {common.docker: {after: 4m, fails: {code: exit}}, common.containerd: {after: 40m}}
  expect: {path: [common, red], outcome: failed, ends: 4m}
