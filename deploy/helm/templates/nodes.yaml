{{- include "covey.defaults" . }}
{{- if eq (not .Values.tlsSecret) (not .Values.insecure) }}
{{- fail "set either tlsSecret, or insecure=true to run without TLS" }}
{{- end }}
{{- if and .Values.init (.Values.restore | default dict).from }}
{{- fail "set either init to create an empty cluster, or restore.from to restore one" }}
{{- end }}
{{- /* A smaller cluster may have the default factor, and reaches it as nodes are added. */}}
{{- if and .Values.init (gt (int .Values.replicationFactor) (max 3 .Values.nodes)) }}
{{- fail (printf "replicationFactor=%v exceeds nodes=%v: lower it, or add nodes" .Values.replicationFactor .Values.nodes) }}
{{- end }}
{{- range $key, $_ := include "covey.labels" . | fromYaml }}
{{- range $field, $labels := dict "podLabels" $.Values.podLabels "serviceMonitor.labels" $.Values.serviceMonitor.labels }}
{{- if hasKey ($labels | default dict) $key }}
{{- fail (printf "%s must not set %s, which the chart sets" $field $key) }}
{{- end }}
{{- end }}
{{- end }}
{{ include "covey.pool" (dict "Release" .Release "Chart" .Chart "Capabilities" .Capabilities "Values" .Values "suffix" "" "pool" .Values) }}
{{- if .Values.serving.nodes }}
---
{{ include "covey.pool" (dict "Release" .Release "Chart" .Chart "Capabilities" .Capabilities "Values" .Values "suffix" "-serving" "pool" .Values.serving) }}
{{- end }}
