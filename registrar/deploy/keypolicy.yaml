# Rejects the mesh's keys in places where they have no effect, such as a label that must be an annotation, or an
# annotation on a Deployment that belongs on its pod template. keypolicy_test.go compares the policy with api/annotation.
# `make generate` writes the variables that are marked as generated, from the table of keys in that package.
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
  # The API server evaluates every condition, so one expression stops at the first that is false:
  # - The object has a key of the mesh. Other teams' objects cost no more than this.
  # - No controller writes it. Users also edit objects that have an owner, and a Namespace has no template from which a
  #   controller could have copied a mistake.
  # - It has few keys, because the API server needs quadratic time for one CEL loop.
  - name: written-with-mesh-keys
    expression: >-
      [object.?metadata, object.?spec.?template.?metadata, object.?spec.?jobTemplate.?spec.?template.?metadata].exists(m, m.hasValue() &&
      [m.?labels.orValue({}), m.?annotations.orValue({})].exists(keys, keys.size() <= 2000 && keys.exists(key, key.contains('aether.io/')))) &&
      (!has(object.metadata.ownerReferences) || request.kind.kind == 'Namespace' ||
      oldObject != null && (request.kind.kind == 'Pod' || !request.userInfo.username.startsWith('system:serviceaccount:'))) &&
      [object, oldObject].all(o, o == null || [o.?metadata, o.?spec.?template.?metadata, o.?spec.?jobTemplate.?spec.?template.?metadata].all(m,
      m.?labels.orValue({}).size() <= 2000 && m.?annotations.orValue({}).size() <= 2000))
  variables:
  - name: kind
    expression: request.kind.kind
  - name: meshKey
    expression: >-
      r'^(aether\.io/(managed|services)$|(component\.[a-z-]+|([a-z-]+\.)?(endpoint|inbound|config|capture))\.aether\.io/)'
  - name: labelKeys # generated
    expression: >-
      ['aether.io/managed', 'aether.io/services', 'inbound.aether.io/strict']
  - name: switches # generated
    expression: >-
      ['aether.io/managed', 'aether.io/services']
  # The objects from which the mesh reads each key, or each prefix.
  - name: homes # generated
    expression: >-
      {'aether.io/managed': 'the pod template or the Namespace',
      'aether.io/services': 'the pod template or the Namespace',
      'endpoint.aether.io/port': 'the pod template',
      'endpoint.aether.io/ports': 'the pod template',
      'endpoint.aether.io/on-demand-ports': 'the pod template',
      'endpoint.aether.io/service': 'the pod template',
      'endpoint.aether.io/weight': 'the pod template',
      'endpoint.aether.io/export-to': 'the pod template or the Namespace',
      'metadata.endpoint.aether.io/': 'the pod template',
      'config.aether.io/upstreams': 'the pod template',
      'config.aether.io/host-routing': 'the pod template',
      'config.aether.io/max-connections': 'the pod template',
      'capture.aether.io/exclude-outbound-ports': 'the pod template',
      'capture.aether.io/exclude-outbound-ip-ranges': 'the pod template',
      'capture.aether.io/redirect-all': 'the pod template',
      'inbound.aether.io/strict': 'the pod template or the Namespace',
      'inbound.aether.io/allow': 'the pod template or the Namespace',
      'allow.inbound.aether.io/': 'the Namespace',
      'component.allow.aether.io/': 'the Namespace',
      'inbound.aether.io/dry-run': 'the pod template or the Namespace',
      'dry-run.inbound.aether.io/': 'the Namespace',
      'component.dry-run.aether.io/': 'the Namespace',
      'endpoint.aether.io/load-balancing': 'the Service or the pod template',
      'endpoint.aether.io/slow-start': 'the Service or the pod template',
      'endpoint.aether.io/eject-after': 'the Service or the pod template',
      'endpoint.aether.io/rate-limit': 'the pod template',
      'rate-limit.endpoint.aether.io/': 'the Namespace',
      'component.rate-limit.aether.io/': 'the Namespace',
      'endpoint.aether.io/fault': 'the pod template',
      'config.aether.io/http-ports': 'the Namespace',
      'endpoint.aether.io/failover': 'the Service'}
  - name: commands # generated
    expression: >-
      {'endpoint.aether.io/fault': 'kubectl portolan fault'}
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
  # A mistake is a key and its place.
  - name: mistakes
    expression: >-
      variables.versions.map(v,
      v.labels.filter(key, key.matches(variables.meshKey) && !(key in variables.labelKeys) &&
      !(key in v.annotations && v.annotations[key] == v.labels[key])).map(key, [string(key), 'as a label']) +
      v.annotations.filter(key, variables.kind == 'Namespace' && oldObject != null && key in variables.switches &&
      !(v == variables.versions[0] && key in v.labels && v.labels[key] == v.annotations[key])).map(key,
      [string(key), 'as an annotation of a Namespace']) +
      v.annotations.filter(key, variables.kind != 'Namespace' && key.matches(variables.meshKey) &&
      variables.homes[?(key.split('/')[0] + '/')].orValue('') == 'the Namespace' &&
      !variables.onNamespace.exists(keys, key in keys && keys[key] == v.annotations[key])).map(key, [string(key), 'on a pod']) +
      (v.ownLabels.map(key, key) + v.ownAnnotations.map(key, key)).filter(key, key.matches(variables.meshKey) &&
      !(key in v.labels) && !(key in v.annotations) && !variables.onNamespace.exists(keys, key in keys &&
      keys[key] == (key in v.ownLabels ? v.ownLabels : v.ownAnnotations)[key])).map(key, [string(key), 'on a ' + variables.kind]))
  - name: added
    expression: variables.mistakes[0].filter(mistake, oldObject == null || !(mistake in variables.mistakes[1]))
  - name: key
    expression: string(variables.added[0][0])
  - name: place
    expression: string(variables.added[0][1])
  - name: home
    expression: variables.homes[?variables.key].or(variables.homes[?(variables.key.split('/')[0] + '/')]).orValue('')
  # The known keys that differ from an unknown key only in their subdomain, case or punctuation.
  - name: meant
    expression: >-
      variables.homes.filter(known, !known.endsWith('/') &&
      known.split('/')[1].replace('-', '') == variables.key.split('/')[1].lowerAscii().findAll('[a-z0-9]+').join(''))
  - name: ifUnknown
    expression: >-
      variables.key + ' is an unknown key; ' + (variables.meant.size() == 0 ? 'check its spelling' :
      'write ' + variables.meant[0] + ' on ' + variables.homes[variables.meant[0]])
  validations:
  - expression: variables.added.size() == 0
    messageExpression: >-
      variables.home == '' ? variables.ifUnknown : variables.key + ' has no effect ' + variables.place + '; ' +
      (variables.key in variables.commands ? 'remove it, and run `' + variables.commands[variables.key] + '`' :
      variables.place == 'as an annotation of a Namespace' ? 'make it a label' :
      variables.place != 'as a label' ? 'move it to ' + variables.home :
      'make it an annotation' + (variables.home.contains(variables.kind == 'Namespace' ? 'Namespace' : 'pod') ? '' : ' of ' + variables.home))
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
  matchConditions:
  - name: has-mesh-keys
    expression: >-
      [object.metadata.?labels.orValue({}), object.metadata.?annotations.orValue({})].exists(keys,
      keys.size() <= 2000 && keys.exists(key, key.contains('aether.io/'))) &&
      [object, oldObject].all(o, o == null || o.metadata.?labels.orValue({}).size() <= 2000 && o.metadata.?annotations.orValue({}).size() <= 2000)
  variables:
  - name: isNamespace
    expression: request.kind.kind == 'Namespace'
  - name: switches # generated
    expression: >-
      ['aether.io/managed', 'aether.io/services']
  # The objects from which the mesh reads each key, or each prefix.
  - name: homes # generated
    expression: >-
      {'aether.io/managed': 'the pod template or the Namespace',
      'aether.io/services': 'the pod template or the Namespace',
      'endpoint.aether.io/port': 'the pod template',
      'endpoint.aether.io/ports': 'the pod template',
      'endpoint.aether.io/on-demand-ports': 'the pod template',
      'endpoint.aether.io/service': 'the pod template',
      'endpoint.aether.io/weight': 'the pod template',
      'endpoint.aether.io/export-to': 'the pod template or the Namespace',
      'metadata.endpoint.aether.io/': 'the pod template',
      'config.aether.io/upstreams': 'the pod template',
      'config.aether.io/host-routing': 'the pod template',
      'config.aether.io/max-connections': 'the pod template',
      'capture.aether.io/exclude-outbound-ports': 'the pod template',
      'capture.aether.io/exclude-outbound-ip-ranges': 'the pod template',
      'capture.aether.io/redirect-all': 'the pod template',
      'inbound.aether.io/strict': 'the pod template or the Namespace',
      'inbound.aether.io/allow': 'the pod template or the Namespace',
      'allow.inbound.aether.io/': 'the Namespace',
      'component.allow.aether.io/': 'the Namespace',
      'inbound.aether.io/dry-run': 'the pod template or the Namespace',
      'dry-run.inbound.aether.io/': 'the Namespace',
      'component.dry-run.aether.io/': 'the Namespace',
      'endpoint.aether.io/load-balancing': 'the Service or the pod template',
      'endpoint.aether.io/slow-start': 'the Service or the pod template',
      'endpoint.aether.io/eject-after': 'the Service or the pod template',
      'endpoint.aether.io/rate-limit': 'the pod template',
      'rate-limit.endpoint.aether.io/': 'the Namespace',
      'component.rate-limit.aether.io/': 'the Namespace',
      'endpoint.aether.io/fault': 'the pod template',
      'config.aether.io/http-ports': 'the Namespace',
      'endpoint.aether.io/failover': 'the Service'}
  - name: commands # generated
    expression: >-
      {'endpoint.aether.io/fault': 'kubectl portolan fault'}
  - name: keys
    expression: >-
      [object, oldObject].map(o, o == null ? [] :
      o.metadata.?annotations.orValue({}).map(key, key) + (variables.isNamespace ? [] : o.metadata.?labels.orValue({}).map(key, key)))
  # Other policies check the switches and the access keys of a Namespace.
  - name: added
    expression: >-
      variables.keys[0].filter(key, !(key in variables.keys[1]) &&
      key.matches(r'^(aether\.io/(managed|services)$|(component\.[a-z-]+|([a-z-]+\.)?(endpoint|inbound|config|capture))\.aether\.io/)') &&
      !(variables.isNamespace && key.matches(r'((^|\.)inbound|^component\.(allow|dry-run))\.aether\.io/')) &&
      !(key in object.metadata.?annotations.orValue({}) &&
      variables.homes[?key].or(variables.homes[?(key.split('/')[0] + '/')]).orValue('').contains(request.kind.kind)) &&
      !(request.kind.kind == 'Service' && key == 'aether.io/services' && object.metadata.?labels[?key].orValue('').lowerAscii() == 'false'))
  - name: key
    expression: string(variables.added[0])
  - name: home
    expression: variables.homes[?variables.key].or(variables.homes[?(variables.key.split('/')[0] + '/')]).orValue('')
  # The known keys that differ from an unknown key only in their subdomain, case or punctuation.
  - name: meant
    expression: >-
      variables.homes.filter(known, !known.endsWith('/') &&
      known.split('/')[1].replace('-', '') == variables.key.split('/')[1].lowerAscii().findAll('[a-z0-9]+').join(''))
  - name: ifUnknown
    expression: >-
      variables.key + ' is an unknown key; ' + (variables.meant.size() == 0 ? 'check its spelling' :
      'write ' + variables.meant[0] + ' on ' + variables.homes[variables.meant[0]])
  validations:
  - expression: variables.added.size() == 0
    messageExpression: >-
      variables.home == '' ? variables.ifUnknown :
      variables.home.contains(request.kind.kind) ? variables.key + ' has no effect as a label; make it an annotation' :
      variables.key + ' has no effect on a ' + request.kind.kind +
      (request.kind.kind == 'Service' && variables.key == 'aether.io/services' ? ', except as a label with the value false; ' : '; ') +
      (variables.key in variables.commands ? 'remove it, and run `' + variables.commands[variables.key] + '`' : 'set it on ' + variables.home)
  - expression: >-
      !variables.isNamespace || oldObject != null || !variables.keys[0].exists(key, key in variables.switches &&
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
