# Builds a site from the latest content and translations, nightly or on demand, uploads it, and updates its functions and search index.
# Ported from a scheduled GitHub Actions deployment: .github/workflows/prod-build.yml in mdn/yari.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: handbook}
spec:
  title: handbook at /${{ inputs.prefix }}
  inputs:
    prefix: {type: string, default: main, description: another one publishes a branch beside the site}
    notes: {type: string, default: ''}
  triggers: [{schedule: {cron: '0 0 * * *'}}]
  concurrency: {key: 'handbook ${{ inputs.prefix }}'}
  initial: site
  states:
    site:
      task: render
      with: {sources: [engine, text, translations]}
      timeout: 2h
      next: upload
      onFail: stopped
    upload:
      deploy: {environment: web, strategy: recreate, artifact: '${{ site.digest }}', with: {args: ['${{ inputs.prefix }}']}}
      next: functions
      onFail: stopped
    functions:
      task: command
      environment: web
      with: {run: [./functions, update]}
      next: search
      onFail: back
    search:
      task: command
      environment: web
      secrets: [index]
      with: {run: [./search, index, '${{ site.digest }}']}
      retry: {attempts: 3, backoff: 1m, when: 'true'}
      next: live
      onFail: back
    back: {compensate: [upload], next: stopped, onFail: stopped}
    live: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.state }} failed: ${{ run.error.message }}'}
  notify: [{when: run.done && outcome == "failed", channel: handbook}]
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: render}
spec: {runs: repeatable, inputs: {sources: list(string)}, outputs: {digest: string, pages: int}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: web}
spec: {secrets: {index: 'env:SEARCH_TOKEN'}}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: handbook}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a night like any other}
spec:
  workflow: handbook
  tasks: {site: {after: 70m, outputs: {digest: 'sha256:aa', pages: 12000}}, search: [{fails: {code: busy}}, {after: 5m}]}
  expect: {path: [site, upload, functions, search, live], outcome: succeeded, notified: [{channel: handbook, times: 0}]}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the search cannot follow and yesterday's site comes back}
spec:
  workflow: handbook
  environments: {web: {deployed: 'sha256:old'}}
  tasks: {search: {fails: {code: down, message: no node answers}}}
  expect:
    path: [site, upload, functions, search, back, stopped]
    outcome: failed
    notified: [{channel: handbook, times: 1}]
