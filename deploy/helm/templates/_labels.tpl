{{/* Selector labels for a pool's pods. `.suffix` is "-serving" for the serve-only pool, and otherwise absent or empty. */}}
{{- define "covey.selector" -}}
app.kubernetes.io/name: covey{{ .suffix | default "" }}
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "covey.labels" -}}
{{ include "covey.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{/* The pods' service account. */}}
{{- define "covey.serviceAccount" -}}
{{ .Values.serviceAccount.name | default (ternary .Release.Name "default" .Values.serviceAccount.create) }}
{{- end }}
