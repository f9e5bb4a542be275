{{- range list "pre-install" "post-install" "pre-upgrade" "post-upgrade" "pre-rollback" "pre-delete" "test" }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ . }}
  annotations: {helm.sh/hook: {{ . }}}
spec:
  backoffLimit: 0
  template:
    metadata:
      annotations: {penstock.test/ill: {{ eq . "pre-upgrade" | ternary $.Values.hookFault "" | quote }}}
    spec:
      restartPolicy: Never
      containers: [{name: hook, image: {{ $.Values.image | quote }}}]
{{- end }}
