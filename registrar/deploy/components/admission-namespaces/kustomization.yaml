# For Kubernetes before 1.32.11, 1.33.7 and 1.34.3, where any admission policy that matches a namespaced object can fail its
# creation in a new namespace with 404 (kubernetes/kubernetes#135352). The policies for keys and values then check only
# Namespaces, and the policy for old pods only the mesh's own pods. In an overlay:
#
#   components: [portolan/registrar/deploy/components/admission-namespaces]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: ValidatingAdmissionPolicy, name: portolan-(misplaced-keys|stray-keys|invalid-values)}
  patch: |-
    - op: replace
      path: /spec/matchConstraints/resourceRules
      value: [{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [namespaces]}]
- target: {kind: ValidatingAdmissionPolicy, name: portolan-old-pods}
  patch: |-
    - {op: add, path: /spec/matchConstraints/objectSelector, value: {matchLabels: {app.kubernetes.io/part-of: portolan}}}
