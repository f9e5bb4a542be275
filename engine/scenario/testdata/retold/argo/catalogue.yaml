# Loads the weekly release of a public data set, converts its tables in parallel, and publishes the changes. Only one load runs at a time.
# Ported from an Argo CronWorkflow: orchestration/templates/cron-workflow.yaml in DataBiosphere/clinvar-ingest.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: catalogue}
spec:
  inputs: {archive: {type: string, default: weekly/latest.xml.gz}}
  triggers: [{schedule: {cron: '0 6 * * 1', timezone: America/New_York}}]
  concurrency: {key: catalogue, policy: reject}
  initial: load
  states:
    load:
      task: load
      with: {archive: '${{ inputs.archive }}'}
      retryOn: [{codes: [not_there], attempts: 12, backoff: 30m, max: 30m}] # the release is often late
      transitions:
        - {when: outcome == "succeeded" && load.known, to: nothingNew}
        - {when: outcome == "succeeded", to: tables}
        - {to: stopped}
    tables:
      forEach:
        in: load.tables
        as: table
        do: {task: command, with: {run: [./convert, '${{ table }}', '${{ load.release }}']}, retry: {attempts: 3, when: 'true'}}
        maxParallel: 4
        failFast: true
      next: publish
      onFail: stopped
    publish:
      task: command
      with: {run: [./publish, '${{ load.release }}']}
      next: published
      onFail: stopped
    published: {final: succeeded, message: 'release of ${{ load.release }}'}
    nothingNew: {final: succeeded, message: '${{ load.release }} was published before'}
    stopped: {final: failed, message: '${{ run.error.message }}'}
  notify: [{when: run.done, channel: data}]
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: load}
spec: {runs: repeatable, inputs: {archive: string}, outputs: {release: string, known: bool, tables: list(string)}}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: data}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a release that is an hour late}
spec:
  workflow: catalogue
  tasks: {load: [{fails: {code: not_there}, times: 2}, {after: 20m, outputs: {release: '2026-01-05', tables: [genes, traits, papers, people, sites]}}]}
  expect: {path: [load, tables, publish, published], outcome: succeeded}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a broken table stops the other ones at once}
spec:
  workflow: catalogue
  tasks:
    load: {outputs: {release: '2026-01-05', tables: [genes, traits, papers]}}
    tables.genes: {after: 3h}
    tables.traits: {fails: {code: schema, message: a column is missing}}
    tables.papers: {after: 2h}
  expect: {path: [load, tables, stopped], outcome: failed, notified: [{channel: data, times: 1}]}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the load of last week is still running}
spec:
  workflow: catalogue
  key: {lockedFor: 2h}
  expect: {outcome: rejected, effects: []}
