# Keeps pods off a new node until the mesh is ready there. Register nodes with the taint
# portolan.aether.io/not-ready (kubelet's
# --register-with-taints=portolan.aether.io/not-ready=:NoSchedule, or the node pool's
# setting); the registrar removes it. In an overlay:
#
#   components: [portolan/registrar/deploy/components/birth-taint]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- policy.yaml
- rbac.yaml
patches:
- target: {kind: DaemonSet, name: portolan-registrar}
  patch: |-
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --birth-taint}
