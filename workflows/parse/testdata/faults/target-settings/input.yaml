apiVersion: penstock/v1
kind: Environment
metadata: {name: typos}
spec:
  target: {dokcer: {prot: eighty}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: types}
spec:
  target:
    local:
      port: eighty
      instances: '2'
      Health: /healthz
      bake: soon
      args: serve
      env: {WORKERS: 4, SINCE: 2026-01-01}
      workers:
        mail: {args: [mail, 1], instance: 2}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: cluster}
spec:
  target: {kubernetes: {health: /healthz, postHooks: afterready}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: stack}
spec:
  target: {docker: {compose: compose.yaml, port: 80}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: tool}
spec:
  target: {command: }
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: product}
spec:
  target: {k8s: {namespace: shop}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: undeclared}
spec:
  target: {nomad: {job: shop}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: declared}
spec:
  target: {docker2: {swarm: true}}
  customTarget: true
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  target: {local: {env: {DATABASE_URL: 'secret:db'}}}
  secrets: {db: 'env:SHOP_DSN'}
  secretEnv: {API_KEY: 'env:SHOP_API_KEY'} # needs no listing
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {digest: {type: string}}
  initial: listed
  states:
    listed:
      deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.digest }}'}
      secrets: [db]
      next: overridden
      onFail: stopped
    overridden:
      deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.digest }}', with: {env: {DATABASE_URL: 'sqlite:'}}}
      next: unlisted
      onFail: stopped
    unlisted:
      deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.digest }}'}
      next: done
      onFail: stopped
    done: {final: succeeded}
    stopped: {final: failed}
