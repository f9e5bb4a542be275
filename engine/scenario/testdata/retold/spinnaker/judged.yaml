# Releases a new image during working hours and then requests a review. It rolls back if the reviewer rejects the image or does not respond within two hours.
# Ported from a Spinnaker pipeline with a manual judgment, an execution window and an automatic rollback: the codelab Safe Deployments in spinnaker/spinnaker.github.io.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: judged}
spec:
  title: shop ${{ inputs.tag }}
  inputs: {tag: {type: string}, artifact: {type: string}}
  triggers:
    - event: com.acme.image.pushed
      when: event.data.image == "shop"
      inputs: {tag: '${{ event.data.tag }}', artifact: '${{ event.data.digest }}'}
  initial: production
  states:
    production:
      deploy: {environment: production, strategy: blue-green, artifact: '${{ inputs.artifact }}'}
      next: judge
      onFail: stopped
    judge:
      approval: {quorum: [{role: tester, count: 1}], binds: [production], expires: 2h, message: 'look at ${{ production.url }}'}
      next: released
      onFail: rollback # rejected or expired
    rollback: {compensate: [production], next: turnedBack, onFail: stuck}
    released: {final: succeeded}
    turnedBack: {final: failed, message: the old version is back}
    stopped: {final: failed, message: '${{ run.error.message }}'}
    stuck: {final: failed, page: tester}
  notify: [{when: state == "judge", channel: testers}]
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  windows: {timezone: America/New_York, allow: [{days: [mon, tue, wed, thu, fri], from: '10:00', to: '16:00'}]}
  breakGlass: {roles: [tester], reviewWithin: 1d} # the button that skips the window
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: testers}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: shop}
spec:
  roles: {tester: {users: [ana, li]}}
  permissions: [{roles: [tester], allow: [run.start, run.approve]}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: an image of the night goes out in the morning}
spec:
  workflow: judged
  start: 2026-01-06T03:00:00Z
  trigger: {type: com.acme.image.pushed, source: registry, data: {image: shop, tag: '1.4', digest: 'sha256:aa'}}
  people: [{at: 13h, user: ana, approves: judge}]
  expect:
    path: [production, judge, released]
    outcome: succeeded
    effects: [{task: production, at: 12h}] # 10:00 in New York
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the person wants the old version back}
spec:
  workflow: judged
  start: 2026-01-06T16:00:00Z
  inputs: {tag: '1.4', artifact: 'sha256:aa'}
  environments: {production: {deployed: 'sha256:old'}}
  people: [{at: 20m, user: li, rejects: judge, comment: the basket is empty}]
  expect: {path: [production, judge, rollback, turnedBack], outcome: failed, ends: 20m, effects: [{task: production}, {task: undo.production, with: {artifact: 'sha256:old'}}]}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: somebody skips the window}
spec:
  workflow: judged
  start: 2026-01-06T03:00:00Z
  inputs: {tag: '1.4', artifact: 'sha256:aa'}
  people:
    - {at: 10m, user: ana, breaksGlass: production, comment: nobody can pay}
    - {at: 30m, user: li, approves: judge}
  expect: {path: [production, judge, released], outcome: succeeded, ends: 30m}
