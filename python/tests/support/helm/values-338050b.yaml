image:
  repository: ""
  tag: ""
  pullSecrets: []
nodes: 3
init: ""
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
nodeSelector: {}
tolerations: []
