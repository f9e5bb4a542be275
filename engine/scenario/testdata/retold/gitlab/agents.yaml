# Builds an agent's images every night, starts a rollout that another team owns, waits for it and announces the changes. The Windows image is optional.
# Ported from a GitLab CI pipeline that triggers another project: .gitlab/deploy/internal_kubernetes_deploy in DataDog/datadog-agent.
apiVersion: penstock/v1
kind: Workflow
metadata: {name: agents}
spec:
  inputs: {commit: {type: string, default: main}}
  triggers: [{schedule: {cron: '30 1 * * 1-5'}}]
  concurrency: {key: agents, policy: reject}
  initial: images
  states:
    images:
      parallel:
        full: {workflow: {name: image, inputs: {flavour: full, commit: '${{ inputs.commit }}'}}}
        fips: {workflow: {name: image, inputs: {flavour: fips, commit: '${{ inputs.commit }}'}}}
        windows: {workflow: {name: image, inputs: {flavour: windows, commit: '${{ inputs.commit }}', optional: true}}}
      failFast: true
      next: rollout
      onFail: stopped
    rollout:
      workflow: {name: cluster-rollout, inputs: {images: '${{ [images.full.digest, images.fips.digest, images.windows.digest].filter(d, d != "") }}'}}
      next: news
      onFail: stopped
    news:
      task: command
      with: {run: [./changelog, '${{ inputs.commit }}']}
      transitions: [{to: rolledOut}]
    rolledOut: {final: succeeded}
    stopped: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: image}
spec:
  inputs: {flavour: {type: string}, commit: {type: string}, optional: {type: bool, default: false}}
  outputs: {digest: {type: string, value: '${{ build.?digest.orValue("") }}'}}
  initial: build
  states:
    build:
      task: build
      with: {repository: 'https://git.acme.example/agent.git', commit: '${{ inputs.commit }}', command: [make, '${{ inputs.flavour }}']}
      retry: {attempts: 2, when: 'true'}
      transitions:
        - {when: outcome == "succeeded" || inputs.optional, to: done}
        - {to: failed}
    done: {final: succeeded}
    failed: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: cluster-rollout}
spec:
  inputs: {images: {type: list(string)}}
  initial: apply
  states:
    apply: {task: command, with: {run: '${{ ["./rollout"] + inputs.images }}'}, next: done, onFail: failed}
    done: {final: succeeded}
    failed: {final: failed, message: '${{ run.error.message }}'}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: without the image for Windows and without news}
spec:
  workflow: agents
  tasks:
    images.full.build: {outputs: {digest: 'sha256:aa'}}
    images.fips.build: [{fails: {code: exit}}, {outputs: {digest: 'sha256:bb'}}]
    images.windows.build: {fails: {code: exit}}
    news: {fails: {code: exit}}
  expect: {path: [images, rollout, news, rolledOut], outcome: succeeded}
---
apiVersion: penstock/v1
kind: Scenario
metadata: {name: the other team's rollout fails}
spec:
  workflow: agents
  tasks: {rollout.apply: {after: 10m, fails: {code: exit, message: no cluster answers}}}
  expect: {path: [images, rollout, stopped], outcome: failed, ends: 10m}
