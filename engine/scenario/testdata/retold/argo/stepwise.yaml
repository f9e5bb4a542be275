# Deploys an application to each environment in turn, after the smoke tests of the previous one pass. Drafts stay in the first environment.
# Ported from an Argo workflow that promotes after each deployment: post-sync in alphagov/govuk-helm-charts.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: stepwise}
spec:
  title: ${{ inputs.application }}
  inputs:
    application: {type: string}
    artifact: {type: string}
  triggers:
    - event: com.acme.image.pushed
      inputs: {application: '${{ event.data.application }}', artifact: '${{ event.data.digest }}'}
  concurrency: {key: '${{ inputs.application }}'}
  initial: integration
  states:
    integration:
      deploy: {environment: integration, strategy: rolling, artifact: '${{ inputs.artifact }}'}
      next: smokeIntegration
      onFail: stopped
    smokeIntegration:
      task: command
      environment: integration
      with: {run: [./smoke, '${{ integration.url }}', '${{ inputs.application }}']}
      retry: {attempts: 4, when: 'true'}
      retryOn: [{codes: [test_failed], attempts: 1}] # retry infrastructure errors, but not test failures
      transitions:
        - {when: 'outcome == "succeeded" && inputs.application.startsWith("draft-")', to: drafted}
        - {when: outcome == "succeeded", to: staging}
        - {to: stopped}
    staging:
      deploy: {environment: staging, strategy: rolling, artifact: '${{ inputs.artifact }}'}
      next: smokeStaging
      onFail: stopped
    smokeStaging:
      task: command
      environment: staging
      with: {run: [./smoke, '${{ staging.url }}', '${{ inputs.application }}']}
      retry: {attempts: 4, when: 'true'}
      retryOn: [{codes: [test_failed], attempts: 1}]
      next: production
      onFail: stopped
    production:
      deploy: {environment: production, strategy: rolling, artifact: '${{ inputs.artifact }}'}
      next: released
      onFail: stopped
    released: {final: succeeded}
    drafted: {final: succeeded, message: a draft goes no further}
    stopped: {final: failed, message: '${{ run.error.state }}: ${{ run.error.message }}'}
  notify: [{when: run.done && outcome != "succeeded", channel: deploy-alerts}]
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: integration}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
spec: {promotesFrom: integration}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {promotesFrom: staging}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: deploy-alerts}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: an application goes all the way}
spec:
  workflow: stepwise
  trigger: {type: com.acme.image.pushed, source: registry, data: {application: search, digest: 'sha256:aa'}}
  tasks: {smokeIntegration: [{fails: {code: unreachable}}, {after: 2m}]}
  expect: {path: [integration, smokeIntegration, staging, smokeStaging, production, released], outcome: succeeded}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a failed smoke test is not repeated and keeps it out of production}
spec:
  workflow: stepwise
  inputs: {application: search, artifact: 'sha256:aa'}
  tasks: {smokeStaging: {after: 2m, fails: {code: test_failed, message: the start page is empty}}}
  expect:
    path: [integration, smokeIntegration, staging, smokeStaging, stopped]
    outcome: failed
    ends: 2m
    notified: [{channel: deploy-alerts, times: 1}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a draft stays in the first environment}
spec:
  workflow: stepwise
  inputs: {application: draft-search, artifact: 'sha256:aa'}
  expect: {path: [integration, smokeIntegration, drafted], outcome: succeeded}
