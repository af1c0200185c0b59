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
# A name for each node. Nodes need each other in order to get ready, so it is there before.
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
