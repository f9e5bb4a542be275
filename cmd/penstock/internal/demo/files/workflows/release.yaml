apiVersion: penstock/v1
kind: Workflow
metadata: {name: release, description: from a commit to production}
spec:
  title: 'shop: ${{ inputs.change }}'
  inputs:                                     # typed: invalid inputs are rejected
    repository: {type: string}
    commit: {type: string, pattern: '^[0-9a-f]{40}$'}
    change: {type: string, default: a change}
  triggers:                                   # this event on the bus starts a run
    - event: dev.cdevents.change.merged.*
      when: event.data.subject.content.repository.id == "shop" && event.data.customData.branch == "main"
      inputs:
        repository: '${{ event.data.customData.clone }}'
        commit: '${{ event.data.customData.sha }}'
        change: '${{ event.data.customData.subject }}'
  initial: build
  states:
    build:                                    # a fresh clone, a real go build
      task: build
      with:
        repository: '${{ inputs.repository }}'
        commit: '${{ inputs.commit }}'
        command: [go, build, -buildvcs=false, -o, shop, .]
        artifact: shop
      timeout: 5m
      next: verify
      onFail: stopped
    verify:                                   # both run in parallel
      parallel:
        test:
          task: test
          with:
            repository: '${{ inputs.repository }}'
            commit: '${{ inputs.commit }}'
            command: [go, test, -json, -vet=off, ./...]
          timeout: 5m
        scan:
          task: scan
          with: {artifact: '${{ build.digest }}'}
          timeout: 5m
      gate:                                   # CEL rules over their results
        - {name: tests, require: test.passed > 0 && test.failed == 0, message: '${{ test.failed }} failed'}
        - {name: vulnerabilities, require: scan.critical == 0, message: '${{ scan.critical }} critical findings'}
      next: staging
      onFail: stopped
    staging:
      deploy: {environment: staging, strategy: recreate, artifact: '${{ build.digest }}'}
      timeout: 1m
      next: approve
      onFail: stopped
    approve:                                  # two release managers, excluding the author
      approval:
        environments: [production]
        quorum: [{role: release-manager, count: 2}]
        exclude: [authors]
        binds: [build.digest]                 # they approve exactly this artifact
        expires: 24h
      next: production
      onReject: rejected
      onExpire: stopped
      onFail: stopped
    production:                               # a canary, judged on real traffic
      deploy:
        environment: production
        strategy: canary
        artifact: '${{ build.digest }}'
        steps: [{weight: 50}, {analyze: 6s}, {weight: 100}]
        analysis:                             # like analysis: auto, for a short step
          - {name: errors, compare: errors, minRequests: 20}
          - {name: latency, compare: latency, minRequests: 20, warmup: 0s}
      timeout: 1m
      next: released
      onFail: rolledBack                      # the canary is already rolled back by then
    released: {final: succeeded}
    rolledBack: {final: failed}
    rejected: {final: rejected}
    stopped: {final: failed}
  notify:                                     # notify bots and channels
    - {when: state == "approve", channel: releases, template: approval}
    - {when: run.done, channel: releases, template: ended}
