# The sample workflow for docker-compose.yml. An event from the service "ci" starts
# a run that marta or li must approve. It needs no worker, and a bot can follow it:
#
#   penstock events publish --credential deployments/compose/ci.json deployments/compose/event.json
#   penstock approve RUN --credential deployments/compose/li.json
#   penstock events follow --credential deployments/compose/bot.json
apiVersion: penstock/v1
kind: Workflow
metadata: {name: change, description: a change that requires one approval}
spec:
  title: ${{ inputs.title }}
  inputs:
    title: {type: string}
  triggers:
    - event: com.example.change.proposed
      inputs: {title: '${{ event.data.title }}'}
  initial: approve
  states:
    approve:
      approval:
        quorum: [{role: approver, count: 1}]
        binds: [inputs.title]
        expires: 24h
      next: done
      onReject: stopped
      onExpire: stopped
      onFail: stopped
    done: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users:
    admin: {}
    marta: {identities: ['git:marta@example.com']}
    li: {identities: ['git:li@example.com']}
    bot: {}
  roles:
    developer: {users: [marta, li]}
    approver: {users: [marta, li]}
    reader: {users: [bot]}
  permissions:
    - {roles: [developer], allow: [run.read, run.start, run.cancel]}
    - {roles: [approver], allow: [run.read, run.approve]}
    - {roles: [reader], allow: [run.read]}
