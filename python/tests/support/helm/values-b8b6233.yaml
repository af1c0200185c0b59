image:
  repository: ""
  tag: ""
  pullSecrets: []
nodes: 3
init: ""
groups: 8
replicationFactor: 3
tlsSecret: ""
insecure: false
region: local
storage:
  size: 100Gi
  className: ""
resources:
  requests: {cpu: "2", memory: 8Gi}
  limits: {memory: 8Gi}
env: []
envFrom: []
extraVolumes: []
extraVolumeMounts: []
nodeSelector: {}
tolerations: []
podAnnotations: {}
podLabels: {}
serviceAccount:
  create: false
  name: ""
  annotations: {}
service:
  type: ClusterIP
  annotations: {}
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
  tokenSecret: ""
oidc:
  issuers: []
  caConfigMap: ""
alertReceiversSecret: ""
backup:
  allow: []
  keySecret: ""
serving:
  nodes: 0
  storage:
    size: 10Gi
    className: ""
  resources:
    requests: {cpu: "2", memory: 4Gi}
    limits: {memory: 4Gi}
  nodeSelector: {}
  tolerations: []
