# ImportedServices record what other meshes offer. Only the federation process may write them, regardless of what RBAC
# allows others. The controllers that delete leftover objects, and administrators, may delete them and change their
# metadata. Administrators are users with all permissions, and users to whom RBAC grants the verb "administer" on
# importedservices.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-importedservices
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [federation.aether.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE, DELETE]
      resources: [importedservices]
  variables:
  - name: writer
    expression: "'system:serviceaccount:' + request.namespace + ':portolan-federation'"
  - name: cleansUp
    expression: >-
      request.userInfo.username in [
      'system:serviceaccount:kube-system:generic-garbage-collector',
      'system:serviceaccount:kube-system:namespace-controller',
      'system:kube-controller-manager']
  - name: administers
    expression: >-
      authorizer.group('federation.aether.io').resource('importedservices')
      .namespace(request.namespace).check('administer').allowed()
  - name: keepsSpec
    expression: request.operation == 'UPDATE' && object.spec == oldObject.spec
  validations:
  - expression: >-
      request.userInfo.username == variables.writer ||
      (request.operation == 'DELETE' || variables.keepsSpec) && (variables.cleansUp || variables.administers)
    reason: Forbidden
    message: only the ServiceAccount portolan-federation writes ImportedServices; export the service in the other mesh
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-importedservices
spec:
  policyName: portolan-importedservices
  validationActions: [Deny]
---
# The CRD rejects a field without a value, such as "ports:", which would export every port. Client-side apply drops such a
# field before the API server sees it, but keeps it in the manifest that it records. A peer that was applied in that way earlier
# can still be updated and deleted.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-federationpeers
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - apiGroups: [federation.aether.io]
      apiVersions: ["*"]
      operations: [CREATE, UPDATE]
      resources: [federationpeers]
  variables:
  - name: applied
    expression: >-
      [object, oldObject].map(o, o == null ? '' : o.metadata.?annotations[?'kubectl.kubernetes.io/last-applied-configuration'].orValue(''))
  # The names are those of the CRD's nullable fields. A quote inside a JSON string is escaped, so no value matches.
  - name: field
    expression: >-
      variables.applied[0] == variables.applied[1] ? '' : variables.applied[0].find(
      '"(session|address|identity|context|exports|ports|ingress|cleartext|cleartextPort|exportNamespaces|domains|addresses|services)":null')
  validations:
  - expression: variables.field == ''
    messageExpression: >-
      variables.field.split('"')[1] + ' has no value; write one, or remove the field' +
      (variables.field.startsWith('"ports"') ? '; an entry without ports exports all ports' : '')
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-federationpeers
spec:
  policyName: portolan-federationpeers
  validationActions: [Deny]
