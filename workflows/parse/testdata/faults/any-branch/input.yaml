apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  triggers:
    - event: dev.cdevents.change.merged.*
    - event: dev.cdevents.change.*
    - event: dev.cdeventsx.penstock-branch.pushed.*
      when: event.data.customData.repository == "acme/shop"
    - event: dev.cdevents.pipelinerun.finished.0.3.0
      when: event.data.customData.?branch.orValue("main") == "main"
    - event: dev.cdevents.pipelinerun.finished.*
      when: event.data.customData.?branch.orValue("") == "main"
    - event: dev.cdevents.change.merged.*
      when: has(event.data.customData.branch)
    - event: dev.cdevents.change.created.*
  initial: done
  states:
    done: {final: succeeded}
