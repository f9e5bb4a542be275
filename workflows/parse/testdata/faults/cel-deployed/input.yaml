apiVersion: penstock/v1
kind: Environment
metadata: {name: staging}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec:
  require: [{name: same, expression: 'artifact.digest == deployed("staging").artifact'}]
---
apiVersion: penstock/v1
kind: Policy
metadata: {name: same}
spec:
  environments: [production]
  require: [{name: same, expression: 'has(deployed("staging").artifact)'}]
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: promote}
spec:
  inputs: {from: {type: string, default: staging}}
  triggers: [{event: push, when: 'event.data.commit != deployed("staging").commit'}]
  invariants: [{never: 'has(deployed("staging").artifact)'}]
  initial: report
  states:
    report:
      task: command
      with:
        run:
          - '${{ deployed("stagin").artifact }}'
          - '${{ deployed(inputs.from).artifact }}'
          - '${{ deployed("staging").artefact }}'
          - '${{ deployed().artifact }}'
          - '${{ deployed__[inputs.from].artifact }}'
      next: done
      onFail: done
    done: {final: succeeded}
