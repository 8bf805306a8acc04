# RBAC lets every registrar patch every Node. By changing labels or taints, a compromised node could then attract the
# signer. This policy lets a registrar only remove the mesh's startup taints from its own Node.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-birth-taint
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [nodes]}
  matchConditions:
  # Any namespace matches, because Kustomize does not rewrite a namespace inside an expression.
  - name: registrar
    expression: >-
      request.userInfo.username.startsWith('system:serviceaccount:') && request.userInfo.username.endsWith(':portolan-registrar')
  variables:
  - name: versions
    expression: "[dyn(object), dyn(oldObject)]"
  - name: startupKeys
    expression: "['portolan.aether.io/not-ready', 'startup-taint.cluster-autoscaler.kubernetes.io/portolan']"
  - name: taints
    expression: object.spec.?taints.orValue([])
  - name: oldTaints
    expression: oldObject.spec.?taints.orValue([])
  validations:
  # The API server writes the node's name into the pod's token, so no client can forge it.
  - expression: request.userInfo.?extra[?'authentication.kubernetes.io/node-name'].orValue([]) == [object.metadata.name]
    message: a registrar may change only its own Node
    reason: Forbidden
  - expression: >-
      variables.taints.all(t, t in variables.oldTaints) &&
      variables.oldTaints.all(t, t.key in variables.startupKeys || t in variables.taints)
    message: a registrar may remove the mesh's startup taints, but may not add, change or remove other taints
    reason: Forbidden
  # The keys of both versions are compared, which also covers the fields of future Kubernetes releases.
  - expression: >-
      variables.versions.all(v,
      v.spec.all(k, k == 'taints' || variables.versions[0].spec[?k] == variables.versions[1].spec[?k]) &&
      v.metadata.all(k, k in ['annotations', 'managedFields'] || variables.versions[0].metadata[?k] == variables.versions[1].metadata[?k]) &&
      v.metadata.?annotations.orValue({}).all(k, k == 'portolan.aether.io/taint-removed' ||
      object.metadata.?annotations[?k] == oldObject.metadata.?annotations[?k]))
    message: a registrar may change only the taints and the annotation portolan.aether.io/taint-removed
    reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-birth-taint
spec:
  policyName: portolan-birth-taint
  validationActions: [Deny]
