apiVersion: penstock/v1
kind: Workflow
metadata: {name: triggers}
spec:
  repository: https://git.acme.example/acme/shop.git
  triggers:
    - {on: merged}
    - {on: merge, tag: v1}
    - {on: merge, event: com.acme.merged}
    - {event: com.acme.merged, branch: main}
    - {on: push, paths: ['/cart', 'a.{js,ts}']}
    - {on: push, branch: []}
    - {on: push, branch: '${{ inputs.branch }}'}
    - {on: push, forks: maybe}
    - {on: push, brnach: main}
    - {on: push, repository: 'https://git.acme.example/acme/shop.git'}
    - {on: tag}
    - {on: image, image: 'registry.acme.example/shop:latest'}
    - on: push
      when: evnt.source == "github"
  steps:
    lint: {task: command, with: {run: [make, lint]}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: steps}
spec:
  repository: https://git.acme.example/acme/shop.git
  steps:
    build: {task: build, with: {comand: [make]}}
    verify:
      parallel: {test: {task: test}}
    ship: {task: command, with: {run: ['${{ build.digset }}']}}
    failed: {task: command, with: {run: [tidy]}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: list}
spec:
  steps:
    - {task: build}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: nowhere}
spec:
  triggers: [{on: merge}]
  steps: {pause: {wait: {for: 1m}}}
---
apiVersion: penstock/v1
kind: WorkflowTemplate
metadata: {name: base}
spec:
  triggers: [{on: push, paths: '[a'}]
  steps: {build: {task: build}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: derived}
spec: {extends: base, repository: /srv/shop}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
spec:
  target: {local: {env: {MODE: staging}}}
  secretEnv: {MODE: 'env:MODE', not-a-name: 'env:A', DATABASE_URL: plain, API_TOKEN: 'env:TOKEN'}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  secretEnv: {DATABASE_URL: 'env:DSN'}
