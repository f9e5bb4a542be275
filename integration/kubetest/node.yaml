# The kwok stages for the simulated node and its pods.
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: node-starts}
spec:
  resourceRef: {apiGroup: v1, kind: Node}
  selector:
    matchExpressions:
      - {key: .status.phase, operator: DoesNotExist}
  next:
    statusTemplate: |
      phase: Running
      conditions:
      - {type: Ready, status: "True", reason: KubeletReady, lastHeartbeatTime: {{ Now | Quote }}, lastTransitionTime: {{ Now | Quote }}}
---
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: pod-starts}
spec:
  resourceRef: {apiGroup: v1, kind: Pod}
  selector:
    matchExpressions:
      - {key: .metadata.deletionTimestamp, operator: DoesNotExist}
      - {key: .status.startTime, operator: DoesNotExist}
  next:
    statusTemplate: |
      {{ $now := Now | Quote }}
      {{ $ill := or (index (or .metadata.annotations dict) "penstock.test/ill") "" }}
      {{ $ready := eq $ill "" }}
      startTime: {{ $now }}
      phase: {{ if eq $ill "pull" }}Pending{{ else }}Running{{ end }}
      podIP: {{ PodIPWith .spec.nodeName false .metadata.uid .metadata.name .metadata.namespace | Quote }}
      conditions:
      - {type: Initialized, status: "True", lastTransitionTime: {{ $now }}}
      {{ range list "ContainersReady" "Ready" }}
      - type: {{ . }}
        lastTransitionTime: {{ $now }}
      {{ if $ready }}
        status: "True"
      {{ else }}
        status: "False"
        reason: ContainersNotReady
        message: containers with unready status
      {{ end }}
      {{ end }}
      containerStatuses:
      {{ range .spec.containers }}
      - name: {{ .name | Quote }}
        image: {{ .image | Quote }}
        imageID: ""
        ready: {{ $ready }}
        started: {{ or $ready (eq $ill "unready") }}
        restartCount: {{ if eq $ill "crash" }}3{{ else }}0{{ end }}
        state:
      {{ if eq $ill "pull" }}
          waiting:
            reason: ImagePullBackOff
            message: {{ printf "Back-off pulling image %q" .image | Quote }}
      {{ else if eq $ill "crash" }}
          waiting:
            reason: CrashLoopBackOff
            message: {{ printf "back-off 40s restarting failed container=%s" .name | Quote }}
        lastState:
          terminated: {exitCode: 1, reason: Error, startedAt: {{ $now }}, finishedAt: {{ $now }}}
      {{ else }}
          running: {startedAt: {{ $now }}}
      {{ end }}
      {{ end }}
---
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: job-ends}
spec:
  resourceRef: {apiGroup: v1, kind: Pod}
  selector:
    matchExpressions:
      - {key: .metadata.deletionTimestamp, operator: DoesNotExist}
      - {key: .status.phase, operator: In, values: [Running]}
      - {key: '.metadata.ownerReferences.[].kind', operator: In, values: [Job]}
  next:
    statusTemplate: |
      {{ $now := Now | Quote }}
      {{ $fails := eq (or (index (or .metadata.annotations dict) "penstock.test/ill") "") "crash" }}
      phase: {{ if $fails }}Failed{{ else }}Succeeded{{ end }}
      containerStatuses:
      {{ range .spec.containers }}
      - name: {{ .name | Quote }}
        image: {{ .image | Quote }}
        imageID: ""
        ready: false
        started: false
        restartCount: 0
        state:
          terminated:
            exitCode: {{ if $fails }}1{{ else }}0{{ end }}
            reason: {{ if $fails }}Error{{ else }}Completed{{ end }}
            startedAt: {{ $now }}
            finishedAt: {{ $now }}
      {{ end }}
---
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: pod-ends}
spec:
  resourceRef: {apiGroup: v1, kind: Pod}
  selector:
    matchExpressions:
      - {key: .metadata.deletionTimestamp, operator: Exists}
  next: {delete: true}
---
apiVersion: kwok.x-k8s.io/v1alpha1
kind: Stage
metadata: {name: pod-complains}
spec:
  resourceRef: {apiGroup: v1, kind: Pod}
  selector:
    matchAnnotations: {penstock.test/ill: unready}
    matchExpressions:
      - {key: .metadata.deletionTimestamp, operator: DoesNotExist}
      - {key: .status.startTime, operator: Exists}
      - {key: .status.message, operator: DoesNotExist}
  next:
    event: {type: Warning, reason: Unhealthy, message: 'Readiness probe failed: database is down'}
    statusTemplate: 'message: unready'
