# The base of an overlay that names your image; see docs/guides/kustomize.md. For an image that is imported on
# the nodes, apply registrar/deploy-imported.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: portolan-system
resources:
- namespace.yaml
- crd/endpoint.aether.io_serviceendpoints.yaml
- policy.yaml
- requestpolicy.yaml
- nodepolicy.yaml
- podpolicy.yaml
- accesspolicy.yaml
- keypolicy.yaml
- valuepolicy.yaml
- rbac/controller.yaml
- rbac/endpoints.yaml
- rbac/registrar.yaml
- rbac/signer.yaml
- dataplane.yaml
- registrar.yaml
- signer.yaml
- controller.yaml
configMapGenerator:
- name: portolan
  # The name has no hash, so pods pick up changed settings at their next start.
  options: {disableNameSuffixHash: true}
  literals:
  - meshDomain=aether.internal
  - flatNamespaces=default
  - vipRange=198.18.0.0/15
  - vipRange6=fd70:6f72:746f::/64
  - bypassNamespaces=kube-system,portolan-system
  # The port for mutual TLS to Kubernetes Services: target or 15009. If empty, a node keeps its value, and a new
  # node uses target. Read docs/reference/port-15009.md before you change it.
  - servicesPort=
  # What happens when a namespace exceeds its share: warn or enforce. See docs/reference/shares.md.
  - shares=enforce
  - svidLifetime=24h
  - logLevel=info
  # Calls that Envoy logs: off, failures or all.
  - accessLog=failures
  # The address on which each node serves the mesh's metrics, or off.
  - metricsAddress=:15073
  # Whether to count the calls that leave the mesh.
  - outsideCalls=true
  # Whether their metrics have the label host. Anyone who reaches metricsAddress can then read the hostnames.
  - outsideHostLabel=false
  # If empty, the registrar pod's resolver is used, which is the cluster's DNS.
  - dnsUpstream=
  # The host:port at which other meshes reach this mesh. Only the federation component reads it.
  - ingress=
  # Hosts that other meshes dial for a session, in addition to the ingress hosts. Only the federation component reads
  # it.
  - sessionNames=
  # Directories and socket of the nodes' container runtime. They are also mounted, so change them with your
  # distribution's component or with the `folders` component.
  - cniConfDir=/etc/cni/net.d
  - cniBinDir=/opt/cni/bin
  - criSocket=/run/containerd/containerd.sock
  - criSocketDir=/run/containerd
  - runtimeNetnsDir=/run/netns
