# A change is built, tested and scanned, goes to staging, waits for two people
# who did not write it, and goes to production.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: checkout-release, labels: {team: payments, risk: low}}
spec:
  title: 'release of ${{ inputs.commit.substring(0, 7) }}'
  inputs:
    commit: {type: string, pattern: '^[0-9a-f]{40}$', description: the commit to release}
    repository: {type: string, default: 'https://git.acme.example/checkout.git'}
    drain: {type: duration, default: 10s}
    suites: {type: list(string), default: [unit]}
  triggers:
    - event: dev.cdevents.change.merged.*
      when: event.data.subject.content.repository.id == "acme/checkout" && event.data.customData.branch == "main"
      inputs:
        commit: '${{ event.data.customData.sha }}'
        repository: '${{ event.data.customData.?url.orValue("https://git.acme.example/checkout.git") }}'
  initial: build
  states:
    build:
      task: build
      with:
        repository: '${{ inputs.repository }}'
        commit: '${{ inputs.commit }}'
        command: [go, build, -ldflags, '-X main.commit=${{ inputs.commit }}', ./...]
      outputs: {digest: string, size: int}
      startTimeout: 2m
      timeout: 20m
      retry: {attempts: 3, backoff: 10s, max: 2m, when: error.retryable && attempt < 3}
      next: verify
      onFail: stopped
    verify:
      parallel:
        test:
          task: test
          with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}'}
        scan:
          task: scan
          with: {artifact: '${{ build.digest }}'}
      gate:
        - {name: tests, require: 'test.passed > 0 && test.failed == 0', message: '${{ test.failed }} of ${{ test.passed + test.failed }} tests failed'}
        - name: vulnerabilities
          require: >-
            scan.critical == 0
            && scan.high <= 5
          warn: scan.high > 0
      next: staging
      onFail: stopped
    staging:
      deploy: {environment: staging, strategy: recreate, artifact: '${{ build.digest }}'}
      next: approve
      onFail: stopped
    approve:
      approval:
        environments: [production]
        quorum: [{role: release-manager, count: 2}]
        rule: '!approvals.exists(a, a.user in run.authors)'
        exclude: [authors]
        binds: [build.digest]
        expires: 24h
        message: 'staging runs at ${{ staging.url }}'
      next: production
      onFail: stopped
    production:
      deploy:
        environment: production
        strategy: blue-green
        artifact: '${{ build.digest }}'
        with: {instances: '${{ env.config.replicas }}', drain: '${{ inputs.drain }}', env: {COMMIT: '${{ inputs.commit }}', REGION: eu-north-1}}
      transitions:
        - {when: outcome == "succeeded", to: released}
        - {when: 'outcome == "inconclusive" && visits("production") < 3', to: production}
        - {to: needsHuman}
    released: {final: succeeded}
    needsHuman: {final: failed}
    stopped: {final: failed}
  finally:
    - task: command
      with: {run: [./tidy-up, '${{ run.id }}']}
  notify:
    - {when: state == "approve", channel: releases, template: approval-request}
    - {when: run.done, channel: releases}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging, labels: {tier: test}}
spec:
  target: {local: {port: 8081}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production, labels: {tier: prod, region: eu-north-1}}
spec:
  target: {local: {port: 8080}}
  config: {replicas: 2, region: eu-north-1}
  secrets: {db: 'env:CHECKOUT_DSN'}
  require:
    - name: four eyes
      expression: approvals.exists(a, a.user != run.requestedBy && !(a.user in run.authors))
      message: someone other than ${{ run.requestedBy }} must approve
    - {name: by digest, expression: 'artifact.digest.startsWith("sha256:") && env.name == "production"'}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: acme}
spec:
  users:
    ana: {identities: ['git:ana@acme.example']}
    marta: {identities: ['git:marta@acme.example', 'slack:T01/U123']}
    li: {identities: ['git:li@acme.example']}
  roles:
    release-manager: {users: [marta, li, ana]}
    oncall: {users: [li], groups: ['oidc:oncall']}
  permissions:
    - {roles: [release-manager], allow: [run.start, run.approve, run.cancel, run.read], workflows: ['*-release']}
    - {roles: [oncall], allow: [run.read, run.cancel]}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: releases}
spec:
  url: env:RELEASES_URL
  templates: {approval-request: '${{ run.title }} waits: ${{ why.short }}'}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the author does not count}
spec:
  workflow: checkout-release
  inputs: {commit: 1f2e3d4c5b6a79880123456789abcdef01234567}
  facts: {authors: [ana], requestedBy: 'event:git'}
  tasks:
    build: [{fails: {code: clone_failed, retryable: true}}, {after: 90s, outputs: {digest: 'sha256:aa', size: 5}}]
    verify.test: {outputs: {passed: 212, failed: 0}}
    verify.scan: {outputs: {critical: 0, high: 1}}
  people:
    - {at: 1h, user: ana, approves: approve, expect: refused}
    - {at: 2h, user: marta, approves: approve}
    - {at: 3h, user: li, approves: approve}
  expect:
    path: [build, verify, staging, approve, production, released]
    outcome: succeeded
    notified: [{channel: releases, times: 2}]
