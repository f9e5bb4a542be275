# Deploys to Australia first and then to America and Europe in parallel, each during its local night.
# Ported from an Octopus Deploy deployment to several regions, scheduled for times of low usage: deployments/patterns/multi-region-deployment-pattern in OctopusDeploy/docs.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: nights}
spec:
  inputs: {artifact: {type: string}}
  initial: australia
  states:
    australia:
      deploy: {environment: australia, strategy: blue-green, artifact: '${{ inputs.artifact }}'}
      next: others
      onFail: stopped
    others:
      parallel:
        america: {deploy: {environment: america, strategy: blue-green, artifact: '${{ inputs.artifact }}'}}
        europe: {deploy: {environment: europe, strategy: blue-green, artifact: '${{ inputs.artifact }}'}}
      next: everywhere
      onFail: undo
    undo: {compensate: [australia, others], next: stopped, onFail: stuck}
    everywhere: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
    stuck: {final: failed, message: regions have different versions}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: australia}
spec: {windows: {timezone: Australia/Sydney, allow: [{from: '01:00', to: '05:00'}]}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: america}
spec: {promotesFrom: australia, windows: {timezone: America/Chicago, allow: [{from: '01:00', to: '05:00'}]}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: europe}
spec: {promotesFrom: australia, windows: {timezone: Europe/Vienna, allow: [{from: '01:00', to: '05:00'}]}}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a release follows the night around the world}
spec:
  workflow: nights
  start: 2026-06-01T09:00:00Z
  inputs: {artifact: 'sha256:aa'}
  expect:
    path: [australia, others, everywhere]
    outcome: succeeded
    effects: [{task: australia, at: 6h}, {task: others.europe, at: 14h}, {task: others.america, at: 21h}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: Europe fails and every region has the old version again}
spec:
  workflow: nights
  start: 2026-06-01T09:00:00Z
  inputs: {artifact: 'sha256:aa'}
  environments: {australia: {deployed: 'sha256:old'}, america: {deployed: 'sha256:old'}, europe: {deployed: 'sha256:old'}}
  tasks: {others.europe: {fails: {code: unhealthy}}}
  expect: {path: [australia, others, undo, stopped], outcome: failed}
