# Tests one image with every combination of suite and feature flags, then deploys it to QA and staging in parallel, to production, and finally to the partner sandbox.
# Ported from a GitHub Actions deployment: .github/workflows/build-and-deploy.yml in DFE-Digital/apply-for-teacher-training.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: admissions}
spec:
  title: admissions ${{ inputs.commit.substring(0, 7) }}
  inputs:
    commit: {type: string, pattern: '^[0-9a-f]{40}$'}
    repository: {type: string, default: 'https://git.acme.example/admissions.git'}
  triggers:
    - event: com.acme.pushed
      when: event.data.branch == "main"
      inputs: {commit: '${{ event.data.commit }}'}
  concurrency: {key: admissions}
  initial: image
  states:
    image:
      task: build
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}'}
      next: checks
      onFail: stopped
    checks:
      forEach:
        in: '["lint", "audit"] + ["students", "schools", "staff"].map(s, [s + " on", s + " off"]).flatten()'
        as: check
        do:
          task: command
          with: {run: [./check, '${{ check }}'], repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}'}
          retry: {attempts: 2, when: 'true'} # a flaky suite passes the second time
      next: rehearse
      onFail: stopped
    rehearse:
      parallel:
        qa: {deploy: {environment: qa, strategy: rolling, artifact: '${{ image.digest }}'}}
        staging: {deploy: {environment: staging, strategy: rolling, artifact: '${{ image.digest }}'}}
      next: production
      onFail: stopped
    production:
      deploy: {environment: production, strategy: rolling, artifact: '${{ image.digest }}'}
      next: sandbox
      onFail: stopped
    sandbox:
      deploy: {environment: sandbox, strategy: rolling, artifact: '${{ image.digest }}'}
      next: released
      onFail: stopped
    released: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.state }}: ${{ run.error.message }}'}
  notify:
    - {when: run.done && outcome != "succeeded", channel: deployments}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: qa}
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
kind: Environment
metadata: {name: sandbox}
spec: {promotesFrom: production}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: deployments}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a flaky suite does not stop the release}
spec:
  workflow: admissions
  trigger: {type: com.acme.pushed, source: git, data: {branch: main, commit: 1f2e3d4c5b6a79880123456789abcdef01234567}}
  tasks:
    checks.staff off: [{fails: {code: exit, message: 1 of 240 examples failed}, times: 1}, {after: 9m}]
  expect:
    path: [image, checks, rehearse, production, sandbox, released]
    outcome: succeeded
    notified: [{channel: deployments, times: 0}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: all checks run to their end and one failure keeps the image from every environment}
spec:
  workflow: admissions
  inputs: {commit: 1f2e3d4c5b6a79880123456789abcdef01234567}
  tasks:
    checks.lint: {after: 1m, fails: {code: exit, message: 2 offences}}
    checks.staff on: {after: 20m}
  expect: {path: [image, checks, stopped], outcome: failed, ends: 20m, notified: [{channel: deployments, times: 1}]}
