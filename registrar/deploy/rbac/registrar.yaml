# The registrar reads pods and namespaces and requests certificates from the signer. It reads
# Services, EndpointSlices and NetworkPolicies only while aether.io/services is in use, and
# NetworkPolicies also to explain a failed test connection. Its permissions on ServiceEndpoints are
# in endpoints.yaml. It reads no Secret.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: portolan-registrar
  namespace: portolan-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portolan-registrar
rules:
- apiGroups: [""]
  resources: [pods, namespaces, services]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [networking.k8s.io]
  resources: [networkpolicies] # to keep the mesh from bypassing or breaking them
  verbs: [list, watch]
# Of these policies it reads only the metadata, to name them as a possible cause of a blocked call.
- apiGroups: [crd.projectcalico.org, projectcalico.org]
  resources: [networkpolicies, globalnetworkpolicies]
  verbs: [list, watch]
- apiGroups: [cilium.io]
  resources: [ciliumnetworkpolicies, ciliumclusterwidenetworkpolicies]
  verbs: [list, watch]
- apiGroups: [crd.antrea.io]
  resources: [networkpolicies, clusternetworkpolicies]
  verbs: [list, watch]
- apiGroups: [policy.networking.k8s.io]
  resources: [adminnetworkpolicies, baselineadminnetworkpolicies, clusternetworkpolicies]
  verbs: [list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [httproutes, grpcroutes, referencegrants]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [nodes] # region and zone, and the startup taint, which is all that nodepolicy.yaml lets it change
  verbs: [get, list, watch, patch]
- apiGroups: [""]
  resources: [events]
  verbs: [create, patch]
- apiGroups: [certificates.k8s.io]
  resources: [certificatesigningrequests] # only its own node's (requestpolicy.yaml)
  verbs: [create, list, watch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: portolan-registrar
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: portolan-registrar
subjects:
- kind: ServiceAccount
  name: portolan-registrar
  namespace: portolan-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portolan-registrar
  namespace: portolan-system
rules:
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [portolan-roots]
  verbs: [get]
- apiGroups: [apps]
  resources: [daemonsets] # to uninstall the plugin after the DaemonSet is deleted
  resourceNames: [portolan-registrar]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portolan-registrar
  namespace: portolan-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: portolan-registrar
subjects:
- kind: ServiceAccount
  name: portolan-registrar
  namespace: portolan-system
