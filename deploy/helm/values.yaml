# The image built from deploy/Containerfile, in your registry. The tag defaults to the chart's appVersion.
image:
  repository: ""
  tag: ""
  # The Secrets with the registry's credentials, as in a pod's `imagePullSecrets`.
  pullSecrets: []

# The number of nodes that store data.
nodes: 3

# The name of a new cluster, which the first node creates. Remove it once the cluster is running: otherwise, a first node that has
# lost its volume creates another cluster.
init: ""
# The number of data groups (shards) of that cluster, a power of two. It applies only with `init`.
groups: 8
# The number of replicas per group. It applies only with `init`.
replicationFactor: 3

# The Secret with ca.crt, and with a certificate and a key for each pod, named like it: covey-0.crt, covey-0.key and so on.
tlsSecret: ""
# Runs without TLS, instead of `tlsSecret`.
insecure: false

# The region of all nodes. The zone of a node is the label topology.kubernetes.io/zone of its pod, if Kubernetes copies it from the host.
region: local

# The volume of each node.
storage:
  size: 100Gi
  # Empty: the default of the Kubernetes cluster.
  className: ""

# The resources of each pod. A node uses three quarters of its memory limit.
resources:
  requests: {cpu: "2", memory: 8Gi}
  limits: {memory: 8Gi}

# Additional environment variables for `covey start`, as in a container's `env`.
env: []
# The same from Secrets and ConfigMaps, as in a container's `envFrom`, for example object store credentials.
envFrom: []

# Additional volumes of every pod: source directories, key files or a shared backup volume.
extraVolumes: []
# The mounts of those volumes.
extraVolumeMounts: []

nodeSelector: {}
tolerations: []
podAnnotations: {}
podLabels: {}

# Creates or selects the pods' service account, for example for a cloud identity.
serviceAccount:
  create: false
  # Empty: the release's name if it is created, and otherwise the namespace's default.
  name: ""
  annotations: {}

# The Services for clients.
service:
  type: ClusterIP
  annotations: {}

# A ServiceMonitor with the job name `covey`. Requires the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
  # With authentication: the Secret whose key `token` is a token of the `viewer` role.
  tokenSecret: ""

# Single sign-on. See docs/security/single-sign-on.md.
oidc:
  # The identity providers, such as {issuer: "https://id.example.org", client-id: covey}.
  issuers: []
  # The ConfigMap with their CA bundles. It is mounted at /etc/covey/oidc, for the `ca` of an issuer.
  caConfigMap: ""

# The Secret whose key `receivers.yaml` defines the alert receivers.
alertReceiversSecret: ""

# For `covey backup schedule`.
backup:
  # The permitted destinations: an s3://, gs:// or abfss:// URL, or the mount path of a volume that all pods share.
  allow: []
  # The Secret whose key `backup.key` encrypts the backups.
  keySecret: ""

# Creates the cluster from a backup, instead of `init`. See docs/operations/kubernetes-runbooks.md.
restore:
  # The backup, or directory of backups, that the first pod restores if its volume has no node: such a URL or a mount path.
  # `backup.keySecret` decrypts it. Remove it once the cluster is running, for the same reason as `init`.
  from: ""
  # Restores only the control group. `covey recover groups` then loads the data groups onto all nodes.
  catalogOnly: false
  # Further arguments of `covey restore`, such as --as-of=2026-12-20T14:05:00Z.
  extraArgs: []

# Serve-only nodes, which hold model replicas but no feature data. Their pods are named covey-serving-0 and so on.
serving:
  nodes: 0
  # For the catalog and model files.
  storage:
    size: 10Gi
    className: ""
  resources:
    requests: {cpu: "2", memory: 4Gi}
    limits: {memory: 4Gi}
  nodeSelector: {}
  tolerations: []
