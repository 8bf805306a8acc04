# The comment above each value is also its entry in docs/reference/values.md.

image:
  # The image with the registrar and the CNI plugin. The default name is not published: it is for an image that you
  # import on every node.
  repository: docker.io/portolan/registrar
  # If empty, the chart's `appVersion`.
  tag: ""
  # A digest such as `sha256:...`, which takes precedence over the tag.
  digest: ""
  # If empty, `Never` for the default repository without a digest, and otherwise `IfNotPresent`.
  pullPolicy: ""
# The names of Secrets in the mesh's namespace that contain registry credentials.
imagePullSecrets: []

# The DNS suffix of mesh hostnames, and the trust domain of the certificates. Give each cluster its own.
meshDomain: aether.internal
# The IPv4 range for the virtual IP addresses of services. It must not overlap anything else in your network.
vipRange: 198.18.0.0/15
# The IPv6 range for the virtual IP addresses of services. It must not overlap anything else in your network.
vipRange6: fd70:6f72:746f::/64
# Allows changes to a running mesh that Helm or the mesh otherwise refuses, such as a new `meshDomain`.
allowDisruptiveChange: false
# Namespaces whose services also get a short hostname. If several contain a service with the same name, the first
# namespace in the list wins.
flatNamespaces: [default]
# Namespaces whose pods never join the mesh, in addition to the mesh's own namespace. After you add a namespace, recreate
# its pods.
bypassNamespaces: [kube-system]
# The lifetime of a pod's certificate. The maximum is `24h`.
svidLifetime: 24h
# The nameservers for hostnames outside the mesh. If empty, the cluster DNS.
dnsUpstream: []
# `debug`, `info`, `warn` or `error`.
logLevel: info
# The calls that Envoy writes to its access log: `off`, `failures` or `all`.
accessLog: failures
# The address at which each node serves metrics, or `off`.
metricsAddress: ":15073"
# Counts the calls that leave the mesh.
outsideCalls: true
# Adds the label `host` to those calls' metrics. Anyone who reaches `metricsAddress` can then read the hostnames.
outsideHostLabel: false

telemetry:
  # The URL of an OTLP/HTTP receiver for logs and spans, such as `http://collector.monitoring.svc:4318`.
  endpoint: ""
  # The calls that are exported as log records: `off`, `failures` or `all`.
  logs: "off"
  # Exports spans for requests with a sampled `traceparent` header.
  spans: false
  # For an `https` endpoint, a ConfigMap in the mesh's namespace with the CA certificates. The image contains none.
  caConfigMap: ""

# What happens when a namespace exceeds its share of a node's Envoy or registrar: `enforce` refuses the excess, and `warn` only reports it.
# If empty, it is `enforce`, but `helm upgrade` keeps the value of a running mesh.
shares: ""

# Which objects the admission policies check for wrong keys and values: `all` or only `namespaces`. If empty, it depends on the
# version of Kubernetes.
admissionScope: ""

services:
  # The port at which mutual TLS to Kubernetes Services and pod IPs arrives: `target` or `15009`. If empty, it is `target`, but
  # `helm upgrade` keeps the value of a running mesh. Calls fail during the rollout of a change.
  port: ""

# Selects the container runtime's paths, and adds the objects that the platform needs: `crio`, `gke`, `k3s`, `microk8s` or
# `openshift`. If empty, containerd with its default directories.
platform: ""
# The directory of the CNI configuration on the nodes. If empty, the platform's.
cniConfDir: ""
# The directory of the CNI binaries on the nodes. If empty, the platform's.
cniBinDir: ""
# The container runtime's socket. If empty, the platform's.
criSocket: ""
# The directory that is mounted to reach `criSocket`. If empty, the socket's directory.
criSocketDir: ""
# The directory in which the container runtime keeps network namespaces.
runtimeNetnsDir: /run/netns

# Additional annotations for all pods of the mesh.
podAnnotations: {}
# Additional labels for all pods of the mesh.
podLabels: {}

registrar:
  # The number or percentage of nodes whose registrar an upgrade replaces concurrently.
  maxUnavailable: 1
  # Without a memory request or limit here, the registrar requests 192Mi, or 256Mi with federation.
  resources: {requests: {cpu: 100m}}
  # Additional flags for `registrar run`.
  extraArgs: []

dataplane:
  # The number or percentage of nodes whose data plane an upgrade replaces concurrently.
  maxSurge: 1
  # The deadline for the connections of a replaced data plane pod, which are reset gradually before it. The default is a year.
  terminationGracePeriodSeconds: 31536000
  # The minimum time for which a replaced data plane pod keeps idle connections open, such as `2m`. If empty, `30s`.
  idleTime: ""

envoy:
  image:
    # An unmodified Envoy, 1.40 or later.
    repository: docker.io/envoyproxy/envoy
    # The tested version.
    tag: v1.40.0
    # A digest such as `sha256:...`, which takes precedence over the tag.
    digest: ""
  # The CPU limit also sets the number of worker threads.
  resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {cpu: "4"}}
  # The heap size at which Envoy rejects new connections, such as `2Gi`. If empty, 25% of the node's memory, capped at 75% of
  # the container's memory limit.
  maxHeap: ""
  # The number of open files that Envoy may use. It accepts one connection for every three. Do not exceed the container
  # runtime's hard limit. If 0, that limit.
  maxFiles: 0
  # How long the connections of a changed listener stay open.
  drainTimeSeconds: 30
  # The level of Envoy's own log: `trace`, `debug`, `info`, `warning` or `error`.
  logLevel: warning
  # Additional flags for Envoy. Envoy rejects a flag that the chart already passes.
  extraArgs: []

dns:
  # The resources of the mesh DNS server, which runs in the data plane pod.
  resources: {requests: {cpu: 20m, memory: 64Mi}}
  # Additional flags for `registrar dns`.
  extraArgs: []

signer:
  # A `kubernetes.io/tls` Secret in the mesh's namespace with your own CA. A running mesh moves to it with `kubectl portolan ca rotate --to=secret`.
  issuerSecret: ""
  # A ConfigMap in the mesh's namespace with additional roots to trust, as PEM under any keys.
  extraRootsConfigMap: ""
  # One replica is active, and the others are on standby.
  replicas: 2
  # Additional labels that a node must have. They also apply to the Job that `helm uninstall` runs.
  nodeSelector: {}
  # Additional tolerations. They also apply to the Job that `helm uninstall` runs.
  tolerations: []
  # The resources of each replica.
  resources: {requests: {cpu: 10m, memory: 64Mi}}
  # Additional flags for `registrar signer`.
  extraArgs: []

controller:
  # All replicas remove the endpoints of failed nodes. Run at least two, because one may be on the node that fails.
  replicas: 2
  # Additional labels that a node must have.
  nodeSelector: {}
  # Additional tolerations.
  tolerations: []
  # The resources of each replica.
  resources: {requests: {cpu: 10m, memory: 64Mi}}
  # Additional flags for `registrar controller`.
  extraArgs: []

spire:
  # Gets certificates from each node's SPIRE agent, and does not install the signer.
  enabled: false
  # The agent's `admin_socket_path`.
  adminSocket: /run/spire/admin/admin.sock

federation:
  # Installs the federation's CRDs and the Deployment `portolan-federation`. It does not work with SPIRE.
  enabled: false
  # The addresses, with ports, at which other meshes reach this mesh's nodes.
  ingress: []
  # Additional hosts for the session certificate.
  sessionNames: []
  loadBalancer:
    # Creates the LoadBalancer Services `portolan-ingress`, for calls, and `portolan-federation`, for sessions.
    enabled: false
    # Annotations for both Services.
    annotations: {}
  # One replica is active, and the others are on standby.
  replicas: 2
  # Additional labels that a node must have.
  nodeSelector: {}
  # Additional tolerations.
  tolerations: []
  # The resources of each replica.
  resources: {requests: {cpu: 10m, memory: 128Mi}}
  # Additional flags for `registrar federation run`.
  extraArgs: []

monitoring:
  podMonitor:
    # Creates a PodMonitor. It needs the Prometheus Operator.
    enabled: false
    # Additional labels, by which your Prometheus selects PodMonitors.
    labels: {}
  alerts:
    # Creates a PrometheusRule. It needs the Prometheus Operator.
    enabled: false
    # Additional labels, by which your Prometheus selects rules.
    labels: {}
  dashboards:
    # Creates the ConfigMap `portolan-dashboards` for Grafana's sidecar.
    enabled: false
    # The namespace of that ConfigMap. If empty, the mesh's namespace.
    namespace: ""
