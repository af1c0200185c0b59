{{- include "covey.defaults" . }}
{{- range $suffix := ternary (list "" "-serving") (list "") (gt (int .Values.serving.nodes) 0) }}
{{- $pool := dict "Release" $.Release "Chart" $.Chart "suffix" $suffix }}
---
# For clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}{{ $suffix }}
  labels: {{- include "covey.labels" $pool | nindent 4 }}
  annotations: {{ toJson $.Values.service.annotations }}
spec:
  type: {{ $.Values.service.type }}
  selector: {{- include "covey.selector" $pool | nindent 4 }}
  ports:
    - {name: api, port: 7400, targetPort: api}
---
# A DNS name for each node, published before readiness because nodes need their peers to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $.Release.Name }}{{ $suffix }}-nodes
  labels: {{- include "covey.labels" $pool | nindent 4 }}
    app.kubernetes.io/component: discovery
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "covey.selector" $pool | nindent 4 }}
  ports:
    - {name: api, port: 7400, targetPort: api}
    - {name: peers, port: 7401, targetPort: peers}
{{- end }}
