# The federation process is exposed to other meshes, so its account has few permissions. It reads this mesh's endpoints and Services,
# and writes what the peers offer. It reads no Secret and writes no ServiceEndpoint. The signer issues it only the
# session certificate.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: portolan-federation
  namespace: portolan-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portolan-federation
rules:
- apiGroups: [endpoint.aether.io]
  resources: [serviceendpoints]
  verbs: [list, watch]
# It watches these only if a Kubernetes Service is exported.
- apiGroups: [""]
  resources: [namespaces, services]
  verbs: [list, watch]
- apiGroups: [discovery.k8s.io]
  resources: [endpointslices]
  verbs: [list, watch]
- apiGroups: [certificates.k8s.io]
  resources: [certificatesigningrequests] # only its own requests (requestpolicy.yaml)
  verbs: [create, list, watch, delete]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: portolan-federation
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: portolan-federation
subjects:
- kind: ServiceAccount
  name: portolan-federation
  namespace: portolan-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portolan-federation
  namespace: portolan-system
rules:
- apiGroups: [federation.aether.io]
  resources: [federationpeers]
  verbs: [list, watch]
- apiGroups: [federation.aether.io]
  resources: [federationpeers/status]
  verbs: [patch]
- apiGroups: [federation.aether.io]
  resources: [importedservices] # server-side apply needs patch and create
  verbs: [list, watch, create, patch, delete]
- apiGroups: [""]
  resources: [configmaps]
  resourceNames: [portolan-roots]
  verbs: [get]
# RBAC cannot restrict create to a name.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [portolan-federation]
  verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portolan-federation
  namespace: portolan-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: portolan-federation
subjects:
- kind: ServiceAccount
  name: portolan-federation
  namespace: portolan-system
---
# Registrars only read.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portolan-registrar-federation
  namespace: portolan-system
rules:
- apiGroups: [federation.aether.io]
  resources: [federationpeers, importedservices]
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portolan-registrar-federation
  namespace: portolan-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: portolan-registrar-federation
subjects:
- kind: ServiceAccount
  name: portolan-registrar
  namespace: portolan-system
