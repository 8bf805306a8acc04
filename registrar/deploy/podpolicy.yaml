# RBAC lets the controller patch every pod in the mesh's namespace. By changing an image, it could then run code on every
# node. This policy lets it change only the two labels that hold a pod's revision, and only on a terminating data plane pod.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-old-pods
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [pods]}
  matchConditions:
  # Any namespace matches, because Kustomize does not rewrite a namespace inside an expression.
  - name: controller
    expression: request.userInfo.username.matches('^system:serviceaccount:[^:]+:portolan-controller$')
  variables:
  - name: versions
    expression: "[dyn(object), dyn(oldObject)]"
  validations:
  - expression: >-
      has(oldObject.metadata.deletionTimestamp) &&
      oldObject.metadata.?labels[?'app.kubernetes.io/name'].orValue('') == 'portolan-dataplane'
    message: the controller may change only terminating data plane pods
    reason: Forbidden
  # The keys of both versions are compared, which also covers the fields of future Kubernetes releases.
  - expression: >-
      variables.versions[0].spec == variables.versions[1].spec && variables.versions.all(v,
      v.metadata.all(k, k in ['labels', 'managedFields'] || variables.versions[0].metadata[?k] == variables.versions[1].metadata[?k]) &&
      v.metadata.?labels.orValue({}).all(k, k in ['controller-revision-hash', 'pod-template-generation'] ||
      object.metadata.?labels[?k] == oldObject.metadata.?labels[?k]))
    message: the controller may change only the revision of a pod
    reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-old-pods
spec:
  policyName: portolan-old-pods
  validationActions: [Deny]
