# Rejects the mesh's keys in places where they have no effect, such as a label that must be an annotation, or an
# annotation on a Deployment that belongs on its pod template. keypolicy_test.go compares the policy with api/annotation.
#
# Only mistakes that a request adds are rejected, and objects that a controller writes are exempt. An existing workload
# therefore keeps running and can be updated. The registrars and `kubectl portolan check` report its mistakes.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-misplaced-keys
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [namespaces, pods]}
    - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [daemonsets, deployments, statefulsets]}
    - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [cronjobs, jobs]}
  matchConditions:
  # Users also edit the labels and annotations of pods that have an owner.
  - name: not-written-by-controller
    expression: "!has(object.metadata.ownerReferences) || oldObject != null && request.kind.kind == 'Pod'"
  variables:
  - name: kind
    expression: request.kind.kind
  - name: meshKey
    expression: >-
      r'^(aether\.io/(managed|services)$|([a-z-]+\.)?(endpoint|inbound|config|capture)\.aether\.io/)'
  - name: switches
    expression: "['aether.io/managed', 'aether.io/services']"
  - name: strict
    expression: "'inbound.aether.io/strict'"
  # Tools such as Kustomize add the same keys to every object. They are harmless if the Namespace has the same value.
  - name: onNamespace
    expression: >-
      variables.kind == 'Namespace' || namespaceObject == null ? [] :
      [namespaceObject.metadata.?labels.orValue({}), namespaceObject.metadata.?annotations.orValue({})]
  # The keys of the new object, and then those of the old object. The mesh reads labels and annotations, which belong
  # to the pod template if the object has one.
  - name: versions
    expression: >-
      [object, oldObject].filter(o, o != null).map(o, [variables.kind in ['Namespace', 'Pod'] ? o :
      (variables.kind == 'CronJob' ? o.spec.jobTemplate : o).spec.template].map(read, {
      'labels': read.?metadata.?labels.orValue({}), 'annotations': read.?metadata.?annotations.orValue({}),
      'ownLabels': o.metadata.?labels.orValue({}), 'ownAnnotations': o.metadata.?annotations.orValue({})})[0])
  # For the old object, the label does not excuse the same annotation on a Namespace, so that the label can be removed.
  # A new Namespace only gets a warning for that annotation, which Kustomize may have added for the pod templates.
  - name: mistakes
    expression: >-
      variables.versions.map(v,
      v.labels.filter(key, key.matches(variables.meshKey) && !(key in variables.switches) && key != variables.strict &&
      !(key in v.annotations && v.annotations[key] == v.labels[key])).map(key,
      key + ' has no effect as a label; make it an annotation' + (key.endsWith('/failover') ? ' of the Service' : '')) +
      v.labels.filter(key, key == variables.strict && !(v.labels[key].lowerAscii() in ['true', 'false'])).map(key,
      key + '=' + v.labels[key] + ' is neither "true" nor "false"; write "true" to refuse plaintext') +
      v.annotations.filter(key, variables.kind == 'Namespace' && oldObject != null && key in variables.switches &&
      !(v == variables.versions[0] && key in v.labels && v.labels[key] == v.annotations[key])).map(key,
      key + ' has no effect as an annotation of a Namespace; make it a label') +
      v.annotations.filter(key, variables.kind != 'Namespace' && key.matches(r'^((allow|dry-run)\.inbound|rate-limit\.endpoint)\.aether\.io/') &&
      !variables.onNamespace.exists(keys, key in keys && keys[key] == v.annotations[key])).map(key,
      key + ' has no effect on a pod; annotate the Namespace') +
      (v.ownLabels.map(key, key) + v.ownAnnotations.map(key, key)).filter(key, key.matches(variables.meshKey) &&
      !(key in v.labels) && !(key in v.annotations) && !variables.onNamespace.exists(keys, key in keys &&
      keys[key] == (key in v.ownLabels ? v.ownLabels : v.ownAnnotations)[key])).map(key,
      key + ' has no effect on a ' + variables.kind + '; move it to ' +
      (key.matches(r'\.inbound\.|^rate-limit\.|/http-ports$') ? 'the Namespace' : key.endsWith('/failover') ? 'the Service' : 'the pod template')))
  - name: added
    expression: variables.mistakes[0].filter(mistake, oldObject == null || !(mistake in variables.mistakes[1]))
  validations:
  - expression: variables.added.size() == 0
    messageExpression: string(variables.added[0])
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-misplaced-keys
spec:
  policyName: portolan-misplaced-keys
  validationActions: [Deny]
---
# Warns of a pod's keys on objects that have no pods. It does not reject them, because a policy cannot see whether the
# pod templates have them too, as they do with Kustomize's common annotations. `kubectl portolan check` compares them.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-stray-keys
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [namespaces, serviceaccounts, services]}
  variables:
  - name: isNamespace
    expression: request.kind.kind == 'Namespace'
  - name: keys
    expression: >-
      [object, oldObject].map(o, o == null ? [] :
      o.metadata.?annotations.orValue({}).map(key, key) + (variables.isNamespace ? [] : o.metadata.?labels.orValue({}).map(key, key)))
  - name: added
    expression: >-
      variables.keys[0].filter(key, !(key in variables.keys[1]) &&
      !(request.kind.kind == 'Service' && key in object.metadata.?annotations.orValue({}) &&
      key.matches(r'^endpoint\.aether\.io/(load-balancing|slow-start|eject-after|failover)$')) &&
      !(request.kind.kind == 'Service' && key == 'aether.io/services' && object.metadata.?labels[?key].orValue('').lowerAscii() == 'false') &&
      (variables.isNamespace ?
      key.matches(r'^((metadata\.)?endpoint|config|capture)\.aether\.io/') &&
      !(key in ['endpoint.aether.io/export-to', 'config.aether.io/http-ports']) :
      key.matches(r'^(aether\.io/(managed|services)$|([a-z-]+\.)?(endpoint|inbound|config|capture)\.aether\.io/)')))
  validations:
  - expression: variables.added.size() == 0
    messageExpression: >-
      string(variables.added[0]) + ' has no effect on a ' + request.kind.kind +
      (request.kind.kind == 'Service' && variables.added[0] == 'aether.io/services' ? ', except as a label with the value false' : '') + '; set it on the ' +
      (variables.added[0].matches(r'^rate-limit\.|/http-ports$') ? 'Namespace' :
      variables.added[0].endsWith('/failover') ? 'Service, as an annotation' :
      variables.isNamespace ? 'pod template' : 'pod template or the Namespace')
  - expression: >-
      !variables.isNamespace || oldObject != null || !variables.keys[0].exists(key, key in ['aether.io/managed', 'aether.io/services'] &&
      !(key in object.metadata.?labels.orValue({})))
    message: aether.io/managed and aether.io/services have no effect as annotations of a Namespace; make them labels
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-stray-keys
spec:
  policyName: portolan-stray-keys
  validationActions: [Warn]
