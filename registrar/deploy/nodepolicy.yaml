# RBAC lets the registrars, the controller and the chart's uninstall Job patch every Node. By changing labels or taints, a
# compromised node could then attract the signer. This policy lets them change only the mesh's startup taints:
#
# - A registrar may remove them from its own Node.
# - The controller and the Job may remove a temporary taint from any Node.
# - The controller may add one temporary taint in a Node's lifetime.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-startup-taint
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [nodes]}
  matchConditions:
  # Any namespace matches, because Kustomize does not rewrite a namespace inside an expression.
  - name: mesh
    expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:portolan-(registrar|controller|pre-delete)$')
  variables:
  - name: account
    expression: request.userInfo.username.split(':')[3]
  - name: versions
    expression: "[dyn(object), dyn(oldObject)]"
  - name: keys
    expression: "['portolan.aether.io/not-ready', 'startup-taint.cluster-autoscaler.kubernetes.io/portolan', 'readiness.k8s.io/portolan']"
  - name: marker
    expression: "'portolan.aether.io/startup-taint-added'"
  - name: added
    expression: object.spec.?taints.orValue([]).filter(t, !(t in oldObject.spec.?taints.orValue([])))
  - name: removed
    expression: oldObject.spec.?taints.orValue([]).filter(t, !(t in object.spec.?taints.orValue([])))
  # The annotation that the request may change. A registrar of v0.6.0 records the removal.
  - name: writable
    expression: >-
      variables.account == 'portolan-registrar' ? 'portolan.aether.io/taint-removed' : variables.added.size() > 0 ? variables.marker : ''
  validations:
  # The API server writes the node's name into the pod's token, so no client can forge it.
  - expression: >-
      variables.account != 'portolan-registrar' ||
      request.userInfo.?extra[?'authentication.kubernetes.io/node-name'].orValue([]) == [object.metadata.name]
    message: a registrar may change only its own Node
    reason: Forbidden
  - expression: >-
      variables.removed.all(t, t.key in variables.keys && (variables.account == 'portolan-registrar' || t.?value.orValue('') == 'temporary'))
    message: the mesh may remove its startup taints, but may not change or remove other taints
    reason: Forbidden
  - expression: >-
      variables.added.size() == 0 || variables.account == 'portolan-controller' && variables.added.size() == 1 &&
      variables.added.all(t, t.key in variables.keys && t.?value.orValue('') == 'temporary' && t.effect == 'NoSchedule') &&
      variables.versions.map(v, v.metadata.?annotations[?variables.marker].hasValue()) == [true, false]
    message: the controller may add a temporary startup taint once, and the mesh may add no other taints
    reason: Forbidden
  # The keys of both versions are compared, which also covers the fields of future Kubernetes releases.
  - expression: >-
      variables.versions.all(v,
      v.spec.all(k, k == 'taints' || variables.versions[0].spec[?k] == variables.versions[1].spec[?k]) &&
      v.metadata.all(k, k in ['annotations', 'managedFields'] || variables.versions[0].metadata[?k] == variables.versions[1].metadata[?k]) &&
      v.metadata.?annotations.orValue({}).all(k, k == variables.writable ||
      object.metadata.?annotations[?k] == oldObject.metadata.?annotations[?k]))
    message: the mesh may change only the taints of a Node
    reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-startup-taint
spec:
  policyName: portolan-startup-taint
  validationActions: [Deny]
