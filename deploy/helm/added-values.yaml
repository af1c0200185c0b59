# The defaults of values.yaml that an earlier chart lacks. Templates cannot read that file; see templates/_defaults.tpl.
groups: 8
replicationFactor: 3
envFrom: []
extraVolumes: []
extraVolumeMounts: []
podAnnotations: {}
podLabels: {}
serviceAccount: {create: false, name: "", annotations: {}}
service: {type: ClusterIP, annotations: {}}
serviceMonitor: {enabled: false, interval: 30s, labels: {}, tokenSecret: ""}
oidc: {issuers: [], caConfigMap: ""}
alertReceiversSecret: ""
backup: {allow: [], keySecret: ""}
restore: {from: "", catalogOnly: false, extraArgs: []}
serving:
  nodes: 0
  storage: {size: 10Gi, className: ""}
  resources:
    requests: {cpu: "2", memory: 4Gi}
    limits: {memory: 4Gi}
  nodeSelector: {}
  tolerations: []
