# Promotes a release through development, two test environments and staging to production. A hotfix starts at staging.
# Ported from two Octopus Deploy lifecycles: releases/lifecycles in OctopusDeploy/docs.
apiVersion: penstock/v1
kind: WorkflowTemplate
metadata: {name: phases}
spec:
  inputs: {artifact: {type: string}}
  initial: development
  states:
    development:
      deploy: {environment: development, strategy: recreate, artifact: '${{ inputs.artifact }}'}
      next: testing
      onFail: stopped
    testing:
      forEach:
        environments: {labels: {phase: testing}}
        as: place
        do: {deploy: {environment: '${{ place }}', strategy: recreate, artifact: '${{ inputs.artifact }}'}}
      next: staging
      onFail: stopped
    staging:
      deploy: {environment: staging, strategy: rolling, artifact: '${{ inputs.artifact }}'}
      next: promote
      onFail: stopped
    promote:
      approval: {quorum: [{role: releaser, count: 1}], binds: [inputs.artifact], expires: 14d}
      next: production
      onFail: stopped
    production:
      deploy: {environment: production, strategy: rolling, artifact: '${{ inputs.artifact }}'}
      next: released
      onFail: stopped
    released: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec: {extends: phases}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: hotfix}
spec:
  extends: phases
  initial: staging
  states: {development: null, testing: null, promote: {approval: {expires: 4h}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: development}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: test-eu, labels: {phase: testing}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: test-us, labels: {phase: testing}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {promotesFrom: staging}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: releases}
spec:
  roles: {releaser: {users: [ana]}}
  permissions: [{roles: [releaser], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: through all phases}
spec:
  workflow: release
  inputs: {artifact: 'sha256:aa'}
  people: [{at: 30h, user: ana, approves: promote}]
  expect: {path: [development, testing, staging, promote, production, released], outcome: succeeded, ends: 30h}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: one of the test environments fails}
spec:
  workflow: release
  inputs: {artifact: 'sha256:aa'}
  tasks: {testing.test-us: {fails: {code: unhealthy}}}
  expect: {path: [development, testing, stopped], outcome: failed}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: nobody promotes a hotfix in time}
spec:
  workflow: hotfix
  inputs: {artifact: 'sha256:aa'}
  people: [{at: 5h, user: ana, approves: promote, expect: refused}]
  expect: {path: [staging, promote, stopped], outcome: failed, ends: 4h}
