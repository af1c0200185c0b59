# For clients: any node that is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}
  labels: {{- include "covey.labels" . | nindent 4 }}
spec:
  selector: {{- include "covey.selector" . | nindent 4 }}
  ports:
    - {name: api, port: 7400, targetPort: api}
---
# A DNS name for each node, published before readiness because nodes need their peers to become ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-nodes
  labels: {{- include "covey.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "covey.selector" . | nindent 4 }}
  ports:
    - {name: api, port: 7400, targetPort: api}
    - {name: peers, port: 7401, targetPort: peers}
