{{- include "covey.defaults" . }}
{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "covey.labels" . | nindent 4 }}
    {{- with .Values.serviceMonitor.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
spec:
  # The headless Services, which list every node once, even if it is not ready.
  selector:
    matchLabels:
      app.kubernetes.io/instance: {{ .Release.Name }}
      app.kubernetes.io/component: discovery
  endpoints:
    - port: api
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      scheme: {{ ternary "http" "https" .Values.insecure }}
      # The bundled rules and dashboard expect these labels.
      relabelings:
        - {action: replace, targetLabel: job, replacement: covey}
        - {action: replace, targetLabel: cluster, replacement: {{ .Release.Name | quote }}}
      {{- with .Values.tlsSecret }}
      tlsConfig:
        serverName: {{ $.Release.Name }}.{{ $.Release.Namespace }}.svc
        ca: {secret: {name: {{ . | quote }}, key: ca.crt}}
      {{- end }}
      {{- with .Values.serviceMonitor.tokenSecret }}
      authorization:
        credentials: {name: {{ . | quote }}, key: token}
      {{- end }}
{{- end }}
