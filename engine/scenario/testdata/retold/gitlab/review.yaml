# Deploys a review app for each merge request, tests it, and deletes it after the merge, on request or after two days.
# Ported from GitLab CI review apps: .gitlab/ci/review-apps/main.gitlab-ci.yml in gitlabhq/gitlabhq.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: review}
spec:
  title: merge request ${{ inputs.request }}
  inputs: {request: {type: int}, commit: {type: string}}
  triggers: [{event: com.acme.request.pushed, inputs: {request: '${{ event.data.request }}', commit: '${{ event.data.commit }}'}}]
  initial: build
  states:
    build:
      task: build
      with: {repository: 'https://git.acme.example/forge.git', commit: '${{ inputs.commit }}'}
      next: start
      onFail: stopped
    start:
      task: command
      with: {run: [./review, start, 'request-${{ inputs.request }}', '${{ build.digest }}']}
      undo: {task: command, with: {run: [./review, remove, 'request-${{ inputs.request }}']}}
      next: qa
      onFail: remove
    qa:
      task: command
      with: {run: [./qa, 'https://request-${{ inputs.request }}.review.acme.example']}
      retry: {attempts: 2, when: 'true'}
      next: open
      onFail: open # keep the app running for debugging
    open:
      wait: {event: com.acme.request.closed, when: event.data.request == inputs.request, timeout: 48h}
      events: [{event: com.acme.request.pushed, when: event.data.request == inputs.request, to: replaced}]
      next: remove
      onTimeout: remove
    remove: {compensate: [start], next: removed, onFail: stuck}
    removed: {final: succeeded}
    replaced: {final: succeeded, message: a newer commit has taken over}
    stopped: {final: failed, message: '${{ run.error.message }}'}
    stuck: {final: failed, message: 'request-${{ inputs.request }} is still there'}
  onCancel: remove
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: it is there until the merge}
spec:
  workflow: review
  trigger: {type: com.acme.request.pushed, source: git, data: {request: 7, commit: 1f2e3d}}
  events:
    - {at: 2h, type: com.acme.request.closed, data: {request: 8}}
    - {at: 3h, type: com.acme.request.closed, data: {request: 7}}
  expect: {path: [build, start, qa, open, remove, removed], outcome: succeeded, ends: 3h}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: it fails its tests and is forgotten}
spec:
  workflow: review
  inputs: {request: 7, commit: 1f2e3d}
  tasks: {qa: {fails: {code: exit}}}
  expect:
    path: [build, start, qa, open, remove, removed]
    outcome: succeeded
    effects: [{task: build}, {task: start}, {task: qa}, {task: qa}, {task: undo.start, with: {run: [./review, remove, request-7]}}]
