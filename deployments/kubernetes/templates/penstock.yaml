{{- /* Renders the same manifests that Kustomize uses, from the sibling directories. */}}
{{- $files := list "engine/engine.yaml" "workers/workers.yaml" }}
{{- $flag := "--heartbeat-timeout=2m" }}
{{- if .Values.cluster }}
{{- $files = append $files "cluster/nats.yaml" }}
{{- $flag = "--nats=/etc/penstock/nats/engine.json" }}
{{- end }}
{{- $images := dict "penstock:local" .Values.image "penstock-nats:local" .Values.natsImage }}
{{- range $file := $files }}
{{- range $text := splitList "\n---\n" ($.Files.Get $file) }}
{{- $object := fromYaml (print $text "\n") }}
{{- $id := printf "%s/%s" $object.kind $object.metadata.name }}
{{- range $c := dig "spec" "template" "spec" "containers" list $object }}
{{- $_ := set $c "image" (get $images $c.image) }}
{{- if eq $c.name "engine" }}
{{- $_ := set $c "args" (concat $c.args (list $flag) $.Values.args) }}
{{- else if and (eq $c.name "worker") $.Values.deployer }}
{{- $_ := set $c "args" (append $c.args "--kinds=notify,scan,sample,deploy") }}
{{- $_ := set $object.spec.template.spec "automountServiceAccountToken" true }}
{{- end }}
{{- end }}
{{- if and $.Values.cluster (eq $id "StatefulSet/penstock") }}
{{- $_ := set $object.spec "replicas" 3 }}
{{- end }}
{{- if and $.Values.cluster (eq $id "Service/nats") }}
{{- $_ := set $object.spec.selector "app.kubernetes.io/component" "nats" }}
{{- end }}
---
{{ toYaml (mergeOverwrite $object (default dict (get $.Values.objects $id))) }}
{{- end }}
{{- end }}
