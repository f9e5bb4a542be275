# Publishes the pages that a pull request's tests built at a preview URL, and comments on their flaws.
# Ported from a GitHub Actions deployment of another workflow's artifact: .github/workflows/pr-review-companion.yml in mdn/content.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: preview}
spec:
  title: preview of pull request ${{ inputs.request }}
  inputs:
    request: {type: int}
    artifact: {type: string, pattern: '^sha256:'}
  triggers:
    - event: com.acme.tests.finished
      when: event.data.outcome == "succeeded" && has(event.data.request) && has(event.data.artifact)
      inputs: {request: '${{ event.data.request }}', artifact: '${{ event.data.artifact }}'}
  concurrency: {key: 'preview ${{ inputs.request }}', policy: supersede}
  initial: upload
  states:
    upload:
      task: command
      with: {run: [./preview, upload, '${{ inputs.artifact }}', 'pr${{ inputs.request }}']}
      retry: {attempts: 3, backoff: 20s, when: 'true'}
      next: comment
      onFail: stopped
    comment:
      task: command
      with: {run: [./preview, comment, '${{ inputs.artifact }}', 'pr${{ inputs.request }}']}
      next: shown
      onFail: stopped
    shown: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the pages of a good pull request}
spec:
  workflow: preview
  trigger: {type: com.acme.tests.finished, source: ci, data: {outcome: succeeded, request: 1042, artifact: 'sha256:aa'}}
  expect:
    path: [upload, comment, shown]
    outcome: succeeded
    effects:
      - {task: upload, with: {run: [./preview, upload, 'sha256:aa', pr1042]}}
      - {task: comment}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: tests that built nothing show nothing}
spec:
  workflow: preview
  trigger: {type: com.acme.tests.finished, source: ci, data: {outcome: succeeded, request: 1042}}
  expect: {notStarted: true}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: nobody reads comments on pages that are not there}
spec:
  workflow: preview
  inputs: {request: 1042, artifact: 'sha256:aa'}
  tasks: {upload: {fails: {code: forbidden}}}
  expect: {path: [upload, stopped], outcome: failed}
