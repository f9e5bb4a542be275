# Deploys the main branch to 10%, 25%, 50% and 100% of the instances, five minutes apart. A deploy freeze delays it.
# Ported from a GitLab CI template, the timed rollout of Auto DevOps: lib/gitlab/ci/templates/Jobs/Deploy.gitlab-ci.yml in gitlabhq/gitlabhq.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: gradual}
spec:
  title: ledger ${{ inputs.commit.substring(0, 7) }}
  inputs: {commit: {type: string, pattern: '^[0-9a-f]{40}$'}}
  triggers: [{event: com.acme.pushed, when: event.data.branch == "main", inputs: {commit: '${{ event.data.commit }}'}}]
  initial: build
  states:
    build:
      task: build
      with: {repository: 'https://git.acme.example/ledger.git', commit: '${{ inputs.commit }}'}
      next: staging
      onFail: stopped
    staging:
      deploy: {environment: staging, strategy: rolling, artifact: '${{ build.digest }}'}
      next: production
      onFail: stopped
    production:
      deploy:
        environment: production
        strategy: canary
        artifact: '${{ build.digest }}'
        steps: [{weight: 10}, {pause: 5m}, {weight: 25}, {pause: 5m}, {weight: 50}, {pause: 5m}, {weight: 100}]
      next: released
      onFail: stopped
    released: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  promotesFrom: staging
  windows: {freeze: [{rrule: FREQ=WEEKLY;BYDAY=SA, for: 2d, reason: weekend}]}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: four steps in a quarter of an hour}
spec:
  workflow: gradual
  trigger: {type: com.acme.pushed, source: git, data: {branch: main, commit: 1f2e3d4c5b6a79880123456789abcdef01234567}}
  expect:
    path: [build, staging, production, released]
    outcome: succeeded
    ends: 15m
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: half of the instances do not start and all go back}
spec:
  workflow: gradual
  inputs: {commit: 1f2e3d4c5b6a79880123456789abcdef01234567}
  environments: {production: {deployed: 'sha256:old'}}
  tasks: {production: [{times: 2}, {fails: {code: unhealthy}}]}
  expect:
    path: [build, staging, production, stopped]
    outcome: failed
    ends: 10m
    effects: [{task: build}, {task: staging}, {task: production}, {task: production}, {task: production, with: {weight: 50}}, {task: undo.production, with: {artifact: 'sha256:old'}}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a push on Saturday waits for Monday}
spec:
  workflow: gradual
  start: 2026-01-10T12:00:00Z
  inputs: {commit: 1f2e3d4c5b6a79880123456789abcdef01234567}
  expect: {path: [build, staging, production, released], outcome: succeeded, ends: 36h15m}
