apiVersion: penstock/v1
kind: Workflow
metadata: {name: checkout-release, labels: {team: payments, risk: low}}
spec:
  inputs:                                 # typed: they become CEL types
    commit: {type: string, pattern: '^[0-9a-f]{40}$'}
  triggers:
    - event: dev.cdevents.change.merged.*          # a final * matches any rest, dots included
      when: event.data.subject.content.repository.id == "acme/checkout" && event.data.customData.branch == "main"
      inputs: {commit: '${{ event.data.customData.sha }}'}     # a path that is missing takes the input's default, or refuses the event
    - schedule: {cron: '0 2 * * 1-5', timezone: Europe/Helsinki}
      inputs: {commit: '${{ event.data.head }}'}
  concurrency: {key: checkout, policy: queue}      # data; one namespace for the whole installation; queue | supersede | reject
  initial: build
  states:
    build:
      task: build
      with: {repository: 'https://git.acme.example/checkout.git', commit: '${{ inputs.commit }}'}
      outputs: {digest: string}           # a subset of what the kind declares
      startTimeout: 2m                    # nobody took it
      timeout: 20m                        # taken, not finished
      retry: {attempts: 3, backoff: 10s, max: 2m, when: error.retryable}
      next: verify                        # `next` takes succeeded
      onFail: stopped                     # `onFail` takes every other outcome that has no arm of its own
    verify:
      parallel:
        test: {task: test, with: {commit: '${{ inputs.commit }}'}}
        scan: {task: scan, with: {artifact: '${{ build.digest }}'}}
      gate:                               # bare branch names here; verify.test.passed everywhere else
        - {name: tests, require: 'test.passed > 0 && test.passed >= 9 * test.failed', message: '${{ test.failed }} tests failed'}
        - {name: vulnerabilities, require: scan.critical == 0, warn: scan.high > 5}
      next: staging
      onFail: stopped
    staging:
      deploy: {environment: staging, strategy: rolling, artifact: '${{ build.digest }}'}
      next: endToEnd
      onFail: stopped
    endToEnd:
      task: test
      environment: staging                # uses the environment: its lock, windows, rules, config, secrets
      with: {suite: e2e, url: '${{ staging.url }}'}
      next: approve
      onFail: stopped
    approve:
      approval:
        environments: [production]        # their own rules are ANDed in
        quorum: [{role: release-manager, count: 2}]        # each person fills one seat
        exclude: [authors]                # authors | starter | user names
        binds: [build.digest]             # with every name the rules read: what is signed; a change makes approvals stale
        expires: 24h
        remind: {every: 4h, escalate: {after: 12h, to: release-lead}}
      next: production
      onFail: stopped
    production:
      deploy:
        environment: production
        strategy: canary
        artifact: '${{ build.digest }}'
        steps: [{weight: 5}, {analyze: 10m}, {weight: 25}, {pause: 5m}, {analyze: 10m}, {weight: 100}]
        analysis:
          - {name: errors, query: {prometheus: 'job:http_errors:ratio5m'}, every: 30s, pass: value < 0.01, fail: value > 0.05, failures: 2}
          - {name: checkouts, query: {prometheus: 'shop:orders:rate5m'}, every: 1m, pass: value >= baseline * 0.95}
      events:
        - {event: com.acme.alert.firing, when: event.data.severity == "page", to: rollback}
      transitions:                        # first match wins; the last one has no condition
        - {when: outcome == "succeeded", to: released}
        - {when: outcome == "inconclusive", to: judge}
        - {to: rollback}
    judge:
      approval: {rule: 'approvals.exists(a, "oncall" in a.roles)', binds: [production], expires: 30m}
      next: finish
      onFail: rollback
    finish: {deploy: {resume: production}, next: released, onFail: rollback}
    rollback:
      compensate: [production, staging]   # undo in reverse, only what the record says may have happened
      next: rolledBack
      onFail: needsHuman
    released:   {final: succeeded}
    rolledBack: {final: failed}
    needsHuman: {final: failed, page: oncall}
    stopped:    {final: failed}
  finally:
    - {task: command, with: {run: ['./tidy-up', '${{ run.id }}']}}
  notify:
    - {when: state == "approve", channel: releases, template: approval-request}
    - {when: run.done, channel: releases}
  invariants:
    - never: entered("production") && !approved("approve")
      message: nothing reaches production unapproved
