{{- /* Rejects what Kubernetes would accept but cannot run, or cannot run safely. */}}
{{- $name := .Release.Name }}

{{- /* A StatefulSet adds 11 characters to its name in a label, which may have 63. */}}
{{- if not (regexMatch "^[a-z][-a-z0-9]{0,51}$" $name) }}
{{- fail (printf "invalid release name %q; use at most 52 letters, digits and dashes, starting with a letter" $name) }}
{{- else if ne $name (toYaml $name) }}
{{- fail (printf "invalid release name %q; it is a keyword in YAML" $name) }}
{{- end }}

{{- /* A node that has left the cluster is not ready, so more ready pods than replicas means that data would go missing. */}}
{{- $ready := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "status" "readyReplicas" 0 | int }}
{{- if and .Values.replicas (gt $ready (int .Values.replicas)) }}
{{- fail (printf "cannot scale down from %d nodes to %v; first run `grapevine leave` in each pod to be removed, highest number first, and wait until it is not ready" $ready .Values.replicas) }}
{{- end }}
