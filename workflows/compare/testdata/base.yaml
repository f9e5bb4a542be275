apiVersion: penstock/v1
kind: Workflow
metadata: {name: release, labels: {risk: high}}
spec:
  title: release
  inputs:
    commit: {type: string, pattern: '^[0-9a-f]{40}$'}
    level: {type: string, enum: [patch, minor], default: patch}
    dryRun: {type: bool}
    key: {type: string, secret: true, default: ''}
  outputs:
    url: {type: string, value: '${{ staging.url }}'}
  triggers:
    - {event: com.acme.merged, when: event.data.main, inputs: {commit: '${{ event.data.sha }}', dryRun: false}}
    - {schedule: {cron: '0 2 * * 1-5', timezone: Europe/Helsinki}, inputs: {commit: '${{ event.data.head }}', dryRun: false}}
  concurrency: {key: shop, policy: queue}
  initial: build
  states:
    build:
      task: build
      with: {repository: shop, commit: '${{ inputs.commit }}'}
      pool: large
      outputs: {digest: string}
      startTimeout: 2m
      timeout: 20m
      retry: {attempts: 3, backoff: 10s, max: 2m, when: error.retryable}
      next: verify
      onFail: stopped
    verify:
      parallel:
        test: {task: test, with: {repository: shop, commit: '${{ inputs.commit }}'}, timeout: 30m}
        scan: {task: scan, with: {artifact: '${{ build.digest }}'}}
      join: all
      gate:
        - {name: tests, require: test.failed == 0, warn: test.skipped > 3}
        - {name: holes, require: scan.critical == 0}
      next: staging
      onFail: stopped
    staging:
      deploy: {environment: staging, strategy: rolling, artifact: '${{ build.digest }}', with: {instances: 2}}
      next: soak
      onFail: stopped
    soak: {wait: {for: 30m}, next: migrate}
    migrate:
      task: migrate
      environment: production
      secrets: [db]
      with: {plan: all}
      undo: {task: unmigrate, with: {plan: all}, timeout: 10m}
      next: signal
      onFail: stopped
    signal: {wait: {event: com.acme.ready, when: event.data.ok, timeout: 2h}, next: later, onTimeout: stopped}
    later: {wait: {until: 'timestamp(inputs.level)'}, next: approve}
    approve:
      approval:
        environments: [production]
        quorum:
          - {role: lead, count: 2}
        rule: approvals.size() > 1
        reject: rejections.size() > 1
        auto: run.labels.risk == "low"
        exclude: [authors]
        binds: [build.digest]
        expires: 24h
        remind: {every: 4h, escalate: {after: 12h, to: boss}}
      next: production
      onReject: stopped
      onExpire: stopped
    production:
      deploy:
        environment: production
        strategy: canary
        artifact: '${{ build.digest }}'
        steps: [{weight: 5}, {analyze: 10m}, {weight: 50}, {pause: 5m}, {weight: 100}]
        analysis:
          - {name: errors, query: {prometheus: ratio}, every: 30s, pass: value < 0.01, fail: value > 0.05, failures: 2}
          - {name: latency, compare: latency}
      events: [{event: com.acme.alert, when: event.data.page, to: rollback}]
      transitions:
        - {when: outcome == "succeeded", to: rollout}
        - {when: outcome == "inconclusive", to: finish}
        - {to: rollback}
    finish: {deploy: {resume: production}, next: rollout, onFail: rollback}
    rollout:
      forEach:
        environments: {labels: {tier: prod}}
        as: region
        do: {deploy: {environment: '${{ region }}', strategy: rolling, artifact: '${{ build.digest }}'}}
        maxParallel: 2
        waves: [1, rest]
        between: {wait: 20m}
        onHold: wait
        stopAfterFailures: 1
      next: each
      onFail: rollback
    each:
      forEach: {in: 'inputs.level.split(",")', as: part, do: {task: command, with: {run: [tell]}}}
      next: tell
      onFail: stopped
    tell: {emit: {type: com.acme.released, data: {version: '1'}}, next: announce}
    announce: {workflow: {name: announce, inputs: {version: '1'}}, next: released, onFail: stopped, onInconclusive: stopped}
    rollback: {compensate: [production, migrate], next: rolledBack, onFail: needsHuman}
    released: {final: succeeded}
    rolledBack: {final: failed}
    needsHuman: {final: failed, page: oncall}
    stopped: {final: failed}
  onCancel: rollback
  finally:
    - {task: command, with: {run: [tidy]}}
  notify:
    - {when: run.done, channel: releases, template: done}
  invariants:
    - {never: entered("production") && !approved("approve")}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production, labels: {tier: prod}}
spec:
  target: {local: {port: 8080}}
  config: {replicas: 6}
  secrets: {db: 'env:DSN'}
  lock: {mode: exclusive, queue: fifo}
  windows:
    timezone: Europe/Helsinki
    allow: [{days: [mon, tue, wed, thu], from: '09:00', to: '16:00'}]
    freeze:
      - {from: '2026-12-18', to: '2027-01-04', reason: year end}
      - {rrule: 'FREQ=MONTHLY;BYMONTHDAY=-1', for: 24h, reason: month end}
    atEnd: finish
  require:
    - {name: four eyes, expression: approvals.size() > 1}
  promotesFrom: staging
  breakGlass: {roles: [commander], reviewWithin: 24h}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
---
apiVersion: penstock/v1
kind: Policy
metadata: {name: signed}
spec:
  environments: ['prod*']
  labels: {tier: prod}
  workflows: ['rel*']
  require:
    - {name: signature, expression: 'attestations.exists(a, a.verified)'}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: acme}
spec:
  users:
    ana: {identities: ['git:ana@acme.example']}
    li: {}
  roles:
    lead: {users: [ana, li, jo], groups: ['oidc:leads']}
    boss: {users: [jo]}
    dev: {users: [ana, li, jo, kim]}
    commander: {users: [jo]}
  permissions:
    - {roles: [lead], allow: [run.start, run.approve], workflows: ['rel*']}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: releases}
spec: {url: 'env:URL', templates: {done: '${{ run.title }} is done'}}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: migrate}
spec: {runs: once, inputs: {plan: string}, outputs: {version: int}, status: true}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: goes well}
spec: {workflow: release, expect: {outcome: succeeded}}
---
apiVersion: penstock/v1
kind: WorkflowTemplate
metadata: {name: service}
spec:
  initial: ask
  states:
    ask: {approval: {quorum: [{role: lead, count: 2}], expires: 9h}, next: over, onFail: over}
    over: {final: succeeded}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: cart}
spec: {extends: service}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: till}
spec: {extends: service, states: {ask: {approval: {quorum: [{role: boss, count: 1}]}}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: edge}
spec:
  promotesFrom: {environments: [production, test], soak: 24h}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: canary}
spec:
  initial: production
  states:
    production:
      deploy:
        environment: production
        strategy: canary
        artifact: a1
        steps: [{weight: 10}, {approval: {quorum: [{role: sre, count: 2}], expires: 2h}}, {weight: 100}]
        analysis: [{name: sales, query: {prometheus: sales}, every: 1m, pass: value > 1.0, watch: true}]
      next: done
      onFail: done
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: new-checkout}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: reveal}
spec:
  initial: show
  states:
    show: {release: {flag: new-checkout, environment: edge, steps: [{weight: 10}, {pause: 2d}, {weight: 100}]}, next: shown, onFail: hidden, onInconclusive: hidden}
    shown: {final: succeeded}
    hidden: {final: failed}
