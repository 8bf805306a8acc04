# The controller finds nodes that have failed, and deletes their ServiceEndpoints. It also taints new nodes, and
# writes the status of routes.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: portolan-controller
  namespace: portolan-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portolan-controller
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [list, watch, patch] # nodepolicy.yaml lets it change only the startup taint
- apiGroups: [coordination.k8s.io]
  resources: [leases] # when each kubelet has last reported
  verbs: [list]
- apiGroups: [endpoint.aether.io]
  resources: [serviceendpoints]
  verbs: [list, delete, administer] # policy.yaml allows only administrators to delete other nodes' objects
- apiGroups: [gateway.networking.k8s.io]
  resources: [httproutes, grpcroutes, referencegrants]
  verbs: [list, watch]
- apiGroups: [gateway.networking.k8s.io]
  resources: [httproutes/status, grpcroutes/status]
  verbs: [patch]
- apiGroups: [""]
  resources: [namespaces, services] # the parents and backends of routes
  verbs: [list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: portolan-controller
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: portolan-controller
subjects:
- kind: ServiceAccount
  name: portolan-controller
  namespace: portolan-system
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portolan-controller
  namespace: portolan-system
rules:
# RBAC cannot restrict create to a name.
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  verbs: [create]
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [portolan-controller]
  verbs: [get, update]
- apiGroups: [apps]
  resources: [daemonsets] # which nodes get a registrar
  resourceNames: [portolan-registrar]
  verbs: [list, watch]
- apiGroups: [""]
  resources: [pods]
  verbs: [list, watch, patch] # podpolicy.yaml lets it change only the revision of a terminating data plane pod
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portolan-controller
  namespace: portolan-system
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: portolan-controller
subjects:
- kind: ServiceAccount
  name: portolan-controller
  namespace: portolan-system
