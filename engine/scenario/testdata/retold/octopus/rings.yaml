# Deploys a release to the early-adopter stores of a retail chain, and to all others after two days without problems. A store that is closed for inventory follows later.
# Ported from Octopus Deploy tenants with release rings: tenants/guides/multi-tenant-region in OctopusDeploy/docs.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: rings}
spec:
  inputs: {artifact: {type: string}}
  initial: beta
  states:
    beta:
      forEach:
        environments: {labels: {app: till, ring: beta}}
        as: branch
        do: {deploy: {environment: '${{ branch }}', strategy: recreate, artifact: '${{ inputs.artifact }}', with: {env: {CURRENCY: '${{ env.config.currency }}'}}}}
      next: stable
      onFail: undo
    stable:
      forEach:
        environments: {labels: {app: till, ring: stable}}
        as: branch
        do: {deploy: {environment: '${{ branch }}', strategy: recreate, artifact: '${{ inputs.artifact }}', with: {env: {CURRENCY: '${{ env.config.currency }}'}}}}
      events: [{event: com.acme.till.broken, to: undo}]
      next: everywhere
      onFail: undo
    undo: {compensate: [beta, stable], next: stopped, onFail: stopped}
    everywhere: {final: succeeded}
    stopped: {final: failed}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: till-bergen, labels: {app: till, ring: beta}}
spec: {config: {currency: NOK}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: till-turku, labels: {app: till, ring: stable}}
spec: {config: {currency: EUR}, promotesFrom: {environments: [till-bergen], soak: 2d}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: till-york, labels: {app: till, ring: stable}}
spec: {config: {currency: GBP}, promotesFrom: {environments: [till-bergen], soak: 2d}}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: York counts its stock and follows}
spec:
  workflow: rings
  inputs: {artifact: 'sha256:aa'}
  environments: {till-york: {held: [{from: 1d, to: 3d, reason: stocktaking}]}}
  expect:
    path: [beta, stable, everywhere]
    outcome: succeeded
    ends: 72h
    effects: [{task: beta.till-bergen, with: {env: {CURRENCY: NOK}}}, {task: stable.till-turku, at: 48h}, {task: stable.till-york, at: 72h}]
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a till breaks in the first ring}
spec:
  workflow: rings
  inputs: {artifact: 'sha256:aa'}
  environments: {till-bergen: {deployed: 'sha256:old'}}
  events: [{at: 20h, type: com.acme.till.broken}]
  expect: {path: [beta, stable, undo, stopped], outcome: failed, ends: 20h}
