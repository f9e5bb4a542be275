apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs:
    token: {type: string, secret: true}
  initial: build
  states:
    build:
      task: build
      with:
        repository: /srv/shop
        commit: main
        image: registry.acme.example/shop
        buildArgs: {TOKEN: '${{ inputs.token }}'}
        buildSecrets: {token: '${{ inputs.token }}'}
      next: done
      onFail: stopped
    done: {final: succeeded}
    stopped: {final: failed}
