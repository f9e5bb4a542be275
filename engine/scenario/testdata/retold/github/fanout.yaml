# Builds one image for many services and notifies those that the change affects. Each service releases independently. An extra image is allowed to fail.
# Ported from a GitHub Actions deployment that fans out: .github/workflows/container-images-cd.yml in PostHog/posthog.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: platform}
spec:
  title: platform ${{ inputs.commit.substring(0, 7) }}
  inputs:
    commit: {type: string, pattern: '^[0-9a-f]{40}$'}
    repository: {type: string, default: 'https://git.acme.example/platform.git'}
  concurrency: {key: 'platform ${{ inputs.commit }}'} # one build per commit; different commits run in parallel
  initial: image
  states:
    image:
      task: build
      with: {repository: '${{ inputs.repository }}', commit: '${{ inputs.commit }}'}
      timeout: 25m
      retry: {attempts: 2, when: 'true'}
      next: touched
      onFail: stopped
    touched:
      task: touched
      with: {commit: '${{ inputs.commit }}'}
      next: tell
      onFail: stopped
    tell:
      emit: {type: com.acme.platform.built, data: {image: '${{ image.digest }}', services: '${{ touched.services }}'}}
      next: notebooks
    notebooks:
      task: command
      with: {run: [./notebooks, '${{ image.digest }}']}
      transitions: [{to: released}] # nothing depends on it
    released: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: WorkflowTemplate
metadata: {name: service}
spec:
  inputs: {image: {type: string}}
  initial: release
  states:
    release:
      deploy: {environment: exports, strategy: rolling, artifact: '${{ inputs.image }}'}
      next: released
      onFail: stopped
    released: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: exports}
spec:
  extends: service
  triggers: [{event: com.acme.platform.built, when: '"exports" in event.data.services', inputs: {image: '${{ event.data.image }}'}}]
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: alerts}
spec:
  extends: service
  triggers: [{event: com.acme.platform.built, when: '"alerts" in event.data.services', inputs: {image: '${{ event.data.image }}'}}]
  states: {release: {deploy: {environment: alerts}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: exports}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: alerts}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: touched}
spec: {runs: repeatable, inputs: {commit: string}, outputs: {services: list(string)}}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the second build is good and the notebooks may fail}
spec:
  workflow: platform
  inputs: {commit: 1f2e3d4c5b6a79880123456789abcdef01234567}
  tasks:
    image: [{timesOut: true}, {outputs: {digest: 'sha256:aa'}}]
    touched: {outputs: {services: [exports]}}
    notebooks: {fails: {code: exit}}
  expect: {path: [image, touched, tell, notebooks, released], outcome: succeeded}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: a service that is touched releases itself}
spec:
  workflow: exports
  trigger: {type: com.acme.platform.built, source: platform, data: {image: 'sha256:aa', services: [exports]}}
  tasks: {release: {fails: {code: unhealthy}}}
  expect: {path: [release, stopped], outcome: failed}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the other one does not notice}
spec:
  workflow: alerts
  trigger: {type: com.acme.platform.built, source: platform, data: {image: 'sha256:aa', services: [exports]}}
  expect: {notStarted: true}
