# Builds and tests a database: unit tests in parallel with the build, then coverage in parallel with a client test of the new server.
# Ported from an Argo workflow for continuous integration: examples/influxdb-ci.yaml in argoproj/argo-workflows.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: database-ci}
spec:
  inputs:
    revision: {type: string, default: main}
    repository: {type: string, default: 'https://git.acme.example/series.git'}
  initial: compile
  states:
    compile:
      parallel:
        server: {task: build, with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.revision }}'}}
        unit: {task: test, with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.revision }}'}}
      failFast: true
      gate: [{name: unit, require: unit.failed == 0, message: '${{ unit.failures.join(", ") }}'}]
      next: verify
      onFail: red
    verify:
      parallel:
        query: {task: test, with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.revision }}', directory: query}}
        storage: {task: test, with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.revision }}', directory: storage}}
        clients: {workflow: {name: clients, inputs: {server: '${{ compile.server.digest }}'}}}
      gate:
        - {name: coverage, require: 'math.least([query.coverage, storage.coverage]) >= 70.0', message: 'query ${{ query.coverage }} %, storage ${{ storage.coverage }} %'}
      next: green
      onFail: red
    green: {final: succeeded}
    red: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: clients}
spec:
  inputs: {server: {type: string}}
  initial: server
  states:
    server:
      deploy: {environment: bench, strategy: recreate, artifact: '${{ inputs.server }}', with: {health: /ping}}
      next: traffic
      onFail: bad
    traffic:
      parallel:
        writer: {task: command, environment: bench, with: {run: [./write, '${{ server.url }}', '20']}}
        burst: {task: command, environment: bench, with: {run: [./write, '${{ server.url }}', '2000']}}
        reader: {task: command, environment: bench, with: {run: [./read, '${{ server.url }}']}}
      next: good
      onFail: bad
    good: {final: succeeded}
    bad: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: bench}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: everything is green}
spec:
  workflow: database-ci
  tasks: {verify.query: {outputs: {coverage: 81.5}}, verify.storage: {outputs: {coverage: 70.0}}}
  expect: {path: [compile, verify, green], outcome: succeeded}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a reader gets no answer from the new server}
spec:
  workflow: database-ci
  tasks:
    verify.query: {outputs: {coverage: 81.5}}
    verify.storage: {outputs: {coverage: 75.0}}
    verify.clients.traffic.reader: {fails: {code: exit, message: no rows}}
  expect: {path: [compile, verify, red], outcome: failed}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: it does not compile and nobody waits for the unit tests}
spec:
  workflow: database-ci
  tasks: {compile.server: {after: 1m, fails: {code: compile_error}}, compile.unit: {after: 30m}}
  expect: {path: [compile, red], outcome: failed, ends: 1m}
