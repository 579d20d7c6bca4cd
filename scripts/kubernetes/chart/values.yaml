# The image of the nodes and the agents. The default is the name in the archive that `cargo xtask package` builds.
image: localhost/grapevine:0.8.0
imagePullSecrets: []

# The existing Secret with the entry `cluster-key`. The default is the name of the release.
secretName: ""
# Requires a login. The Secret then also needs the entries `users.toml` and `agent-token`.
# The agents' token needs the `push` permission, and Prometheus needs one with `metrics`.
authentication: false

networkPolicy:
  enabled: true
  # The namespaces whose pods may use the HTTP API, besides that of the release.
  namespaces: [monitoring]

# The number of nodes. If it is not set, a new release has one node, and upgrades keep the result of `kubectl scale`.
replicas: null
# The volume of each node. Kubernetes does not allow changing these values after the installation.
# Some classes, such as local-path, ignore the size. A node rejects pushes when the file system is 80 % full, unless
# `config` or `env` sets disk.retention_percent, disk.refuse_percent or disk.read_only_percent.
storage:
  size: 10Gi
  className: ""
# The memory limit is also the node's memory budget.
resources:
  requests: {cpu: 100m, memory: 192Mi}
  limits: {memory: 1Gi}
nodeSelector: {}
tolerations: []
# The configuration file of the nodes. A value replaces this whole text.
config: |
  [limits]
  retention_period = "30d"
# Additional environment variables of the nodes, such as S3 credentials from a Secret.
env: []

agent:
  enabled: true
  resources:
    requests: {cpu: 20m, memory: 64Mi}
    limits: {memory: 256Mi}
  # Additional relabeling rules and pipeline stages for pod logs, in Promtail's format. They run after the built-in ones.
  relabelConfigs: []
  pipelineStages: []
