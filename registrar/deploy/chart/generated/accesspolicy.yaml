# Rejects invalid access rules on Namespaces, where one mistake would stop every new pod. The grammar is the same as in
# api/access, and accesspolicy_test.go compares the two.
#
# Only keys that a request adds or changes are checked, so a Namespace that already has an invalid value can still be
# updated and deleted.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-access-rules
spec:
  # Very long rules can exceed the cost limit for an expression. The registrars validate every rule anyway.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
    - apiGroups: [""]
      apiVersions: [v1]
      operations: [CREATE, UPDATE]
      resources: [namespaces]
  matchConditions:
  # The API server needs quadratic time for one CEL loop, so every loop must be short.
  - name: has-mesh-keys
    expression: >-
      has(object.metadata.annotations) && object.metadata.annotations.size() <= 2000 &&
      object.metadata.annotations.exists(key, key.lowerAscii().contains('aether.io/'))
  variables:
  - name: new
    expression: object.metadata.annotations
  - name: old
    expression: "oldObject != null && has(oldObject.metadata.annotations) ? oldObject.metadata.annotations : {}"
  - name: strict
    expression: "'inbound.aether.io/strict'"
  - name: ruleKey
    expression: >-
      r'^(inbound\.aether\.io/(allow|dry-run)|((allow|dry-run)\.inbound\.aether\.io/|' +
      r'component\.(allow|dry-run)\.aether\.io/[a-z0-9]([a-z0-9-]*[a-z0-9])?_)[a-z0-9]([a-z0-9-]*[a-z0-9])?)$'
  - name: accessKey
    expression: r'((^|\.)inbound|^component\.(allow|dry-run))\.aether\.io/'
  - name: changed
    expression: >-
      variables.new.filter(key, key.lowerAscii().matches(variables.accessKey) &&
      !(key in variables.old && variables.old[key] == variables.new[key]))
  # These keys are rejected without a loop over their entries.
  - name: farTooLong
    expression: >-
      variables.changed.map(key, key.matches(variables.ruleKey) && [variables.new[key]].exists(value,
      value.size() > 32768 || value.split(';').size() > 256 || value.split('=').size() > 256), string(key))
  # Each rule's text has a semicolon between its entries, and none at the end. An entry includes the following lines
  # that have no "=".
  - name: rules
    expression: >-
      variables.changed.filter(key, key.matches(variables.ruleKey) && !(key in variables.farTooLong)).map(key,
      [variables.new[key]].map(value, {'key': string(key),
      'text': (value.matches(r';[ \t\r\n]*$') ? value.substring(0, value.lastIndexOf(';')) : string(value)).split(';').map(part,
      part.findAll(r'(?m)[^=]*=.*(\n[^=\n]*$)*|[^=]+').join(';')).join(';')})[0])
  # A target is the text before an entry's "=": a port, and in a request entry also a path and maybe a method.
  - name: targets
    expression: "variables.rules.map(rule, {'key': dyn(rule.key), 'all': dyn(rule.text.split(';').map(entry, entry.split('=')[0]))})"
  - name: tooLong
    expression: >-
      variables.farTooLong + variables.targets.map(rule,
      [rule.all.filter(target, target.contains('/')).size()].exists(paths, paths > 64 || rule.all.size() - paths > 65), string(rule.key))
  # Each of the next five variables has a list of mistakes for each rule that has any. In badCallers, each entry has its
  # own list, which keeps the loop short.
  - name: badEntries
    expression: >-
      variables.rules.map(rule, rule.text.split(';').map(entry,
      !entry.matches(r'^[ \t\r\n]*(\*|[1-9][0-9]{0,4})(\s[^=]*)?=[, \t\r\n]*[^=, \t\r\n][^=]*$') ||
      [entry.find(r'\*|[0-9]+')].exists(port, port != '*' && (int(port) > 65535 || int(port) in [15001, 15002, 15008, 15053])) ||
      [entry.split('=')[1].lowerAscii().findAll(r'[^, \t\r\n]+')].exists(callers,
      callers.size() > 256 || callers.size() > 1 && ('anyone' in callers || 'none' in callers)),
      rule.key + ': ' + strings.quote(entry.find(r'(?s)^.{0,80}').trim()))).filter(found, found.size() > 0)
  - name: badRequests
    expression: >-
      variables.targets.map(rule, rule.all.map(target, !target.matches(r'^[ \t\r\n]*[^ \t\r\n]*[ \t\r\n]*$') && (
      !target.matches(r'^\s*[0-9]+[ \t\r\n]+([A-Za-z_-]{1,24}[ \t\r\n]+/|([A-Za-z_-]{1,24}[ \t\r\n]+)?(/(\*|\.*[\w~:@-][\w.~:@-]*))+/?)[ \t\r\n]*$') ||
      target.matches(r'/\S{200}')),
      string(rule.key) + ': ' + strings.quote(target.find(r'(?s)^.{0,80}').trim()))).filter(found, found.size() > 0)
  - name: badCallers
    expression: >-
      variables.rules.map(rule, rule.text.findAll('=[^;]*').map(callers, callers.findAll(r'[^=, \t\r\n]+', 256).map(caller, !(
      caller.startsWith('ns/') ?
      caller.matches(r'^ns/[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?/sa/(\*|[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?)$') :
      caller.startsWith('spiffe://') ?
      caller.size() <= 586 && caller.matches(r'^spiffe://[a-z0-9._-]+(/[\w.-]+)*/(\*|[\w.-]+)$') && !caller.matches(r'[^/]/\.\.?(/|$)') :
      caller.lowerAscii() in ['anyone', 'mesh', 'none'] || isIP(caller) || isCIDR(caller) && cidr(caller).ip() == cidr(caller).masked().ip()),
      rule.key + ': ' + strings.quote(caller.find(r'(?s)^.{0,80}')))).filter(found, found.size() > 0)).filter(found, found.size() > 0)
  - name: repeatedTargets
    expression: >-
      variables.targets.map(rule, [rule.all.map(target, target.lowerAscii().findAll(r'/?[^/\s]+').join(' '))].map(names,
      names.map(name, name != '' && names.indexOf(name) != names.lastIndexOf(name),
      string(rule.key) + ': ' + strings.quote(rule.all[names.indexOf(name)].trim().find(r'(?s)^.{0,80}'))))[0]).filter(found, found.size() > 0)
  - name: portsWithOnlyPaths
    expression: >-
      variables.targets.map(rule, [rule.all.map(target, !target.contains('/'), target.trim())].map(plain,
      rule.all.map(target, target.contains('/'), target.find('[0-9]{1,5}')).map(port, !(port in plain),
      string(rule.key) + ': ' + strings.quote(port)))[0]).filter(found, found.size() > 0)
  # Whether the new and the old object have a key with which an unknown key is an error.
  - name: hasKnownKey
    expression: >-
      [dyn(variables.new), dyn(variables.old)].map(annotations, annotations.exists(key, key.matches(variables.ruleKey) ||
      key == variables.strict && annotations[key].trim().lowerAscii() != 'false'))
  - name: unknownKeys
    expression: >-
      variables.new.filter(key, key.lowerAscii().matches(variables.accessKey) &&
      key != variables.strict && !key.matches(variables.ruleKey) &&
      variables.hasKnownKey[0] && (key in variables.changed || !variables.hasKnownKey[1]))
  validations:
  - expression: variables.tooLong.size() == 0
    messageExpression: >-
      variables.tooLong[0] + ': longer than 32768 bytes, 65 entries without a path or 64 entries with one;
      admit whole namespaces, as in ns/shop/sa/*, and use "*" for the ports with the same callers'
  - expression: variables.badEntries.size() == 0
    messageExpression: >-
      variables.badEntries[0][0] + ': not a valid entry; write it like "80=mesh; 5432=ns/shop/sa/api", with a port of
      the application or "*", and either "anyone", "none" or up to 256 callers'
  - expression: variables.badRequests.size() == 0
    messageExpression: >-
      variables.badRequests[0][0] + ': not a port, method and path; write it like "80 POST /orders/*/refund", with at most 200
      characters in the path, and either "*" or A-Za-z0-9._~:@- in each segment'
  - expression: variables.badCallers.size() == 0
    messageExpression: >-
      variables.badCallers[0][0][0] + ': not a caller; write ns/<namespace>/sa/<name or *>, spiffe://<trust domain>/<path or *>,
      a CIDR without host bits or mesh'
  - expression: variables.repeatedTargets.size() == 0
    messageExpression: "variables.repeatedTargets[0][0] + ': listed twice; put all its callers into one entry'"
  - expression: variables.portsWithOnlyPaths.size() == 0
    messageExpression: >-
      variables.portsWithOnlyPaths[0][0] + ': has only entries with a path; add an entry without a path for the other requests'
  - expression: >-
      !(variables.strict in variables.changed) ||
      variables.new[variables.strict].lowerAscii().matches(r'^[ \t\r\n]*(true|false)[ \t\r\n]*$')
    messageExpression: >-
      variables.strict + ': ' + strings.quote(variables.new[variables.strict].find(r'(?s)^.{0,80}')) +
      ': neither "true" nor "false"; write "true" to refuse plaintext'
  - expression: variables.unknownKeys.size() == 0
    messageExpression: >-
      variables.unknownKeys[0] + ': unknown key; ' + (variables.unknownKeys[0].matches(r'^(allow|dry-run)\.inbound\.aether\.io/') ?
      'write the name in lowercase, with a hyphen for each "." or "_"; the key for a component is like component.' +
      variables.unknownKeys[0].split('.')[0] + '.aether.io/NAME_COMPONENT' : variables.unknownKeys[0].startsWith('component.') ?
      'write the name that `kubectl portolan access` lists, such as seaweedfs_master' : 'remove it, or correct its spelling')
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-access-rules
spec:
  policyName: portolan-access-rules
  validationActions: [Deny]
---
# Without the label aether.io/services, calls are plaintext, but running pods keep their access rules. A rule that lists
# identities then refuses every call, and so can a rule with paths. Removing the label is therefore rejected. Setting it to
# another value only gets a warning, because the rules may be meant for pods that stay in the mesh.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-services-label
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [UPDATE], resources: [namespaces]}
  matchConditions:
  - name: few-keys
    expression: object.metadata.?annotations.orValue({}).size() <= 2000
  - name: leaves
    expression: >-
      !has(object.metadata.deletionTimestamp) &&
      [oldObject, object].map(o, o.metadata.?labels[?'aether.io/services'].orValue('').lowerAscii() == 'true') == [true, false]
  variables:
  - name: keys
    expression: >-
      object.metadata.?annotations.orValue({}).filter(key,
      key.matches(r'^(inbound\.aether\.io/allow$|(allow\.inbound|component\.allow)\.aether\.io/)') &&
      object.metadata.annotations[key].matches(r'(?i)[=,\s](mesh|ns/|spiffe:|/)')) +
      ['inbound.aether.io/strict'].filter(key, [object.metadata.?annotations[?key], object.metadata.?labels[?key]].exists(value,
      value.orValue('').trim().lowerAscii() == 'true'))
  validations:
  - expression: variables.keys.size() == 0
    messageExpression: >-
      'without aether.io/services=true, calls to Kubernetes Services are plaintext, and running pods refuse the callers that ' +
      string(variables.keys[0]) + ' admits by identity or by path; ' + (object.metadata.?labels[?'aether.io/services'].hasValue() ?
      'remove the access rules, or restore the label' : 'remove the access rules first, or set the label to "false" to proceed anyway')
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-services-label-removed
spec:
  policyName: portolan-services-label
  validationActions: [Deny]
  matchResources:
    objectSelector:
      matchExpressions: [{key: aether.io/services, operator: DoesNotExist}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-services-label-changed
spec:
  policyName: portolan-services-label
  validationActions: [Warn]
  matchResources:
    objectSelector:
      matchExpressions: [{key: aether.io/services, operator: Exists}, {key: aether.io/services, operator: NotIn, values: ["true"]}]
