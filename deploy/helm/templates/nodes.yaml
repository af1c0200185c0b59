{{- if eq (not .Values.tlsSecret) (not .Values.insecure) }}
{{- fail "set either tlsSecret, or insecure=true to run without TLS" }}
{{- end }}
{{ include "covey.pool" (dict "Release" .Release "Chart" .Chart "Values" .Values "suffix" "" "pool" .Values) }}
{{- if .Values.serving.nodes }}
---
{{ include "covey.pool" (dict "Release" .Release "Chart" .Chart "Values" .Values "suffix" "-serving" "pool" .Values.serving) }}
{{- end }}
