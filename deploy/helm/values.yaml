# The image built from deploy/Containerfile, in your registry. The tag defaults to the chart's appVersion.
image:
  repository: ""
  tag: ""
  pullSecrets: []

nodes: 3

# The name of a new cluster, which the first node creates. Remove it once the cluster is running: otherwise, a first node that has
# lost its volume creates another cluster.
init: ""

# The Secret with ca.crt, and with a certificate and a key for each pod, named like it: covey-0.crt, covey-0.key and so on.
tlsSecret: ""
# Runs without TLS instead.
insecure: false

# The zone of a node is the label topology.kubernetes.io/zone of its pod, if Kubernetes copies it from the host.
region: local

storage:
  size: 100Gi
  # Empty: the default of the Kubernetes cluster.
  className: ""

# A node uses three quarters of its memory limit.
resources:
  requests: {cpu: "2", memory: 8Gi}
  limits: {memory: 8Gi}

# Additional environment variables for `covey start`, as in a container's `env`.
env: []

nodeSelector: {}
tolerations: []
