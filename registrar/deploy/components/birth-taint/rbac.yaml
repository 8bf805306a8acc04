# RBAC cannot limit a registrar to its own Node, so policy.yaml does.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: portolan-registrar-birth-taint
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [get, patch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: portolan-registrar-birth-taint
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: portolan-registrar-birth-taint
subjects:
- kind: ServiceAccount
  name: portolan-registrar
  namespace: portolan-system
