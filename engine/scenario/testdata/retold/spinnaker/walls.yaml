# Many small applications share one pipeline from merge to production. Each sets only its name, and one also needs its team's approval.
# Ported from generated Spinnaker pipelines: showks-canvas in cloudnativedaysjp/showks-spinnaker-pipelines.
apiVersion: penstock/v1
kind: WorkflowTemplate
metadata: {name: wall}
spec:
  title: ${{ inputs.name }} ${{ inputs.branch }}
  inputs:
    name: {type: string}
    branch: {type: string, enum: [staging, main]}
    commit: {type: string}
  concurrency: {key: '${{ inputs.name }} ${{ inputs.branch }}', policy: supersede}
  initial: build
  states:
    build:
      task: build
      with: {repository: 'https://git.acme.example/walls/${{ inputs.name }}.git', commit: '${{ inputs.commit }}'}
      transitions:
        - {when: outcome == "succeeded" && inputs.branch == "main", to: production}
        - {when: outcome == "succeeded", to: staging}
        - {to: stopped}
    staging:
      deploy: {environment: staging, strategy: rolling, artifact: '${{ build.digest }}'}
      next: shown
      onFail: stopped
    production:
      deploy: {environment: production, strategy: rolling, artifact: '${{ build.digest }}'}
      next: shown
      onFail: stopped
    shown: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: wall-north}
spec:
  extends: wall
  inputs: {name: {default: north}}
  triggers: [{event: com.acme.merged, when: event.data.repository == "north", inputs: {branch: '${{ event.data.branch }}', commit: '${{ event.data.commit }}'}}]
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: wall-south}
spec:
  extends: wall
  inputs: {name: {default: south}}
  states:
    build:
      transitions:
        - {when: outcome == "succeeded" && inputs.branch == "main", to: ask}
        - {when: outcome == "succeeded", to: staging}
        - {to: stopped}
    ask: {approval: {quorum: [{role: south, count: 1}], binds: [build.digest], expires: 1d}, next: production, onFail: stopped}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: walls}
spec:
  roles: {south: {users: [marta]}}
  permissions: [{roles: [south], allow: [run.start, run.approve], workflows: [wall-south]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a merge to main is in production at once}
spec:
  workflow: wall-north
  trigger: {type: com.acme.merged, source: git, data: {repository: north, branch: main, commit: 1f2e3d}}
  expect: {path: [build, production, shown], outcome: succeeded}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: other branches go nowhere}
spec:
  workflow: wall-north
  trigger: {type: com.acme.merged, source: git, data: {repository: north, branch: idea, commit: 1f2e3d}}
  expect: {notStarted: true}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the south waits for its team and is declined}
spec:
  workflow: wall-south
  inputs: {branch: main, commit: 1f2e3d}
  people: [{at: 1h, user: marta, rejects: ask}]
  expect: {path: [build, ask, stopped], outcome: failed}
