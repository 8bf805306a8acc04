# Rejects invalid values of the switches, rate limits, faults, balancing and failover, which the mesh would ignore, and
# malformed lists that would keep a pod from starting. It also rejects "#" in every list, and a key without a value. It accepts
# every other value that api/annotation accepts, and valuepolicy_test.go compares the two. It also accepts some invalid values,
# such as a limit for a port that the pod declares as tcp. The registrars report those.
#
# Only keys that a request adds or changes are checked, and objects that a controller writes are exempt. An object that
# already has an invalid value can therefore be updated and deleted, and its pods are created.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: portolan-invalid-values
spec:
  # Very long values can exceed the cost limit for an expression.
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [namespaces, pods, services]}
    - {apiGroups: [apps], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [daemonsets, deployments, statefulsets]}
    - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [cronjobs, jobs]}
  matchConditions:
  # keypolicy.yaml explains this condition. A key without a value is only in the manifest that kubectl records.
  - name: written-with-mesh-keys
    expression: >-
      ([object.?metadata, object.?spec.?template.?metadata, object.?spec.?jobTemplate.?spec.?template.?metadata].exists(m, m.hasValue() &&
      [m.?labels.orValue({}), m.?annotations.orValue({})].exists(keys, keys.size() <= 2000 && keys.exists(key, key.contains('aether.io/')))) ||
      object.metadata.?annotations[?'kubectl.kubernetes.io/last-applied-configuration'].orValue('').contains('aether.io/')) &&
      (!has(object.metadata.ownerReferences) || request.kind.kind == 'Namespace' ||
      oldObject != null && (request.kind.kind == 'Pod' || !request.userInfo.username.startsWith('system:serviceaccount:'))) &&
      [object, oldObject].all(o, o == null || [o.?metadata, o.?spec.?template.?metadata, o.?spec.?jobTemplate.?spec.?template.?metadata].all(m,
      m.?labels.orValue({}).size() <= 2000 && m.?annotations.orValue({}).size() <= 2000))
  variables:
  - name: kind
    expression: request.kind.kind
  - name: labelKeys # generated
    expression: >-
      ['aether.io/managed', 'aether.io/services', 'inbound.aether.io/strict']
  # The objects from which the mesh reads each list, by its key or prefix.
  - name: listKeys # generated
    expression: >-
      {'endpoint.aether.io/ports': 'the pod template',
      'endpoint.aether.io/on-demand-ports': 'the pod template',
      'endpoint.aether.io/export-to': 'the pod template or the Namespace',
      'config.aether.io/upstreams': 'the pod template',
      'capture.aether.io/exclude-outbound-ports': 'the pod template',
      'capture.aether.io/exclude-outbound-ip-ranges': 'the pod template',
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
  # The labels and annotations of the new and the old object, or of their pod templates.
  - name: versions
    expression: >-
      [object, oldObject].map(o, o == null ? dyn({}) : variables.kind in ['Namespace', 'Pod', 'Service'] ? o :
      (variables.kind == 'CronJob' ? o.spec.jobTemplate : o).spec.template).map(read,
      {'labels': read.?metadata.?labels.orValue({}), 'annotations': read.?metadata.?annotations.orValue({})})
  - name: changed
    expression: >-
      ['labels', 'annotations'].map(section, variables.versions[0][section].map(key, key.contains('aether.io/') &&
      !(key in variables.versions[1][section] && variables.versions[1][section][key] == variables.versions[0][section][key]),
      {'key': string(key), 'value': string(variables.versions[0][section][key])}))
  # The policy for access rules checks the annotations of a Namespace.
  - name: badSwitches
    expression: >-
      (variables.changed[0] + (variables.kind in ['Namespace', 'Service'] ? [] : variables.changed[1])).filter(switch,
      (variables.kind == 'Service' ? switch.key == 'aether.io/services' : switch.key in variables.labelKeys) &&
      !switch.value.lowerAscii().matches(r'^\s*(true|false)\s*$'))
  # YAML can fold a whole list into the line of its first comment. The policy for access rules checks those of a Namespace.
  - name: commented
    expression: >-
      variables.changed[1].filter(list, list.value.contains('#') &&
      !(variables.kind == 'Namespace' && list.key.matches(r'inbound\.|^component\.(allow|dry-run)\.')) &&
      variables.listKeys[?list.key].or(variables.listKeys[?(list.key.split('/')[0] + '/')]).orValue('')
      .contains(variables.kind in ['Namespace', 'Service'] ? variables.kind : 'pod'))
  # Client-side apply drops a key without a value, so that a pod would lose its access rule, or get its Namespace's exports.
  - name: nulls
    expression: >-
      [object, oldObject].map(o, o == null ? [] : o.metadata.?annotations[?'kubectl.kubernetes.io/last-applied-configuration'].orValue('')
      .findAll(r'"(aether\.io/(managed|services)|(component\.[a-z-]+|([a-z-]+\.)?(endpoint|inbound|config|capture))\.aether\.io/[\w.-]+)":null', 64))
  - name: addedNulls
    expression: variables.nulls[0].filter(text, !(text in variables.nulls[1]))
  - name: lists
    expression: >-
      variables.changed[1].filter(list, variables.kind == 'Namespace' ? list.key.matches(r'^(rate-limit\.endpoint|component\.rate-limit)\.aether\.io/') :
      variables.kind == 'Service' ? list.key.matches(r'^endpoint\.aether\.io/(load-balancing|slow-start|eject-after|failover)$') :
      list.key.matches(r'^endpoint\.aether\.io/(load-balancing|slow-start|eject-after|rate-limit|fault)$'))
  # The lists that are separated by commas, each with a pattern for one element in lowercase, and an example.
  - name: plainLists
    expression: >-
      {'capture.aether.io/exclude-outbound-ports': [r'[1-9]\d{0,4}', '25,3306'],
      'capture.aether.io/exclude-outbound-ip-ranges': [r'(\d+(\.\d+){3}|[\da-f]*:[\da-f:.]+)(\s*/\s*\d+)?', '10.0.0.0/8,fd00::/8'],
      'endpoint.aether.io/on-demand-ports': [r'[1-9]\d{0,4}(\s*-\s*[1-9]\d{0,4})?', '20,5000-5002'],
      'endpoint.aether.io/export-to': [r'[a-z\d-]+', 'mesh-b,mesh-c'],
      'endpoint.aether.io/ports': [r'[^,\s][^,]*', '8080,9090=h2'],
      'config.aether.io/upstreams': [r'[a-z\d-]+(\.[a-z\d-]+)?', 'orders,payments.shop'],
      'config.aether.io/http-ports': [r'[^,\s][^,]*', 'web,api:8080']}
  - name: badPlainLists
    expression: >-
      variables.changed[1].filter(list, list.key in variables.plainLists &&
      variables.listKeys[list.key].contains(variables.kind in ['Namespace', 'Service'] ? variables.kind : 'pod') &&
      !(list.value.lowerAscii() + ',').matches(r'^(\s*' + variables.plainLists[list.key][0] + r'\s*,)+$'))
  - name: emptyLists
    expression: variables.lists.filter(list, list.value.matches(r'^[ \t\r\n,;]*$'))
  # Each list with its entries, as the lexer in api/annotation returns them: with one space between words, and with none around
  # "=" and ":". Neither a line break beside those two nor the comma in a port such as 9,100 ends an entry.
  # To keep the loops short, a list with more than 1,024 separators and equals signs is left to the registrars.
  - name: lexed
    expression: >-
      variables.lists.map(list, list.value.findAll(r'[,;=\n]', 1025).size() <= 1024,
      {'key': dyn(list.key), 'name': dyn(variables.kind == 'Namespace' ? 'rate-limit' : list.key.split('/')[1]),
      'subject': dyn(list.key + '=' + strings.quote(list.value.find(r'(?s)^.{0,80}'))),
      'entries': dyn(list.value.findAll(r'(\s*\d\d?,\d{3}\s*=\s*)?(\s*=\s*|\s*:|[^,;\n])+')
      .map(piece, piece.findAll(r'\S+').join(' ')
      .replace(' =', '=').replace('= ', '=').replace(' :', ':').replace(': ', ':')).filter(entry, entry != ''))})
  - name: duration
    expression: r'^[+-]?(0|((\d+\.?\d*|\.\d+)([nuµμm]?s|m|h))+)$'
  - name: fixes
    expression: >-
      {'rate-limit': 'write it like "8080=500; 8080 each=50 dry-run", with the port of the pod and 1-1000000 requests per second in digits only',
      'fault': 'run `kubectl portolan fault`, or write it like "8080 from=mesh delay=2s abort=503 percent=20 until=2030-01-05T10:00:00Z", ' +
      'with a delay from 1ms to 5m or a status from 400 to 599',
      'load-balancing': 'write least-request, round-robin, header:NAME, cookie:NAME or cookie:NAME:8h (at most 9600h) without quotes, ' +
      'as in "80=header:x-user"; the header must not belong to the mesh or the connection',
      'slow-start': 'write 1s to 1h, as in "30s" or "80=2m", or "off"',
      'eject-after': 'write 1-1000 failures, as in "5" or "80=5", or "off"',
      'failover': 'write the name of a FederationPeer, as in "mesh-a", "80=mesh-a" or "mesh-a/payments", or "off"'}
  # The TCP ports of a Service, each as the start of an entry.
  - name: ports
    expression: >-
      dyn(object).spec.?ports.orValue([]).map(p, p.protocol == 'TCP', {'own': string(p.port) + '=', 'target': string(p.targetPort) + '='})
  # Each of the next three variables has a list of mistakes for each key that has any.
  - name: badEntries
    expression: >-
      variables.lexed.map(list, list.entries.map(entry, ![entry.lowerAscii()].all(text,
      list.name == 'rate-limit' ?
      text.matches(r'^[1-9]\d{0,4}( each| ns/[a-z0-9-]+/sa/[a-z0-9.-]+| spiffe://[\w./-]+)?=0*([1-9]\d{0,5}|1000000)( dry-run)?$') :
      list.name == 'fault' ?
      text.matches(r'^[1-9]\d{0,4}( from=(mesh|ns/[a-z0-9-]+/sa/([a-z0-9.-]+|\*)|spiffe://[\w./*-]+)| delay=\S+| abort=0*[45]\d\d' +
      r'| percent=0*([1-9]\d?|100)| until=\d{4}-\d\d-\d\dt[\d:.]+(z|[+-][\d:]+))+$') &&
      text.contains(' from=') && text.contains(' until=') && text.matches(' (delay|abort)=') &&
      text.findAll(r' delay=\S+').map(word, word.substring(7)).all(delay,
      delay.matches(variables.duration) && duration(delay) >= duration('1ms') && duration(delay) <= duration('5m')) :
      [text.substring(text.find(r'^([1-9]\d{0,4}|\*)=').size())].all(value,
      list.name == 'load-balancing' ?
      value.matches(r'^(round-robin|least-request|header::(path|authority)|(header|cookie):[\w!$%&*+.^|~-]([\x27`]*[\w!$%&*+.^|~-])*' +
      r'|cookie:[\w!$%&*+.^|~\x27`-]+:[^:]+)$') &&
      !value.matches(r'^header:((proxy-)?connection|keep-alive|te|transfer-encoding|upgrade|x-forwarded-client-cert|x-(portolan|envoy)-.*)$') &&
      (!value.matches('^cookie:.*:') || [value.split(':')[2]].all(lifetime,
      lifetime.matches(variables.duration) && duration(lifetime) >= duration('0s') && duration(lifetime) <= duration('9600h'))) :
      list.name == 'slow-start' ?
      value == 'off' || value.matches(variables.duration) && duration(value) >= duration('1s') && duration(value) <= duration('1h') :
      list.name == 'eject-after' ? value.matches(r'^(off|[1-9]\d{0,2}|1000)$') :
      value.matches(r'^[a-z0-9]([a-z0-9-]*[a-z0-9])?(/[a-z0-9]([a-z0-9-]*[a-z0-9])?)?$'))),
      string(list.subject) + ': ' + strings.quote(entry.find(r'^.{0,80}')) + ' is invalid; ' + variables.fixes[list.name])).filter(found, found.size() > 0)
  # A rate limit repeats another if the caller and the dry run are the same too.
  - name: repeatedPorts
    expression: >-
      variables.lexed.map(list, [list.entries.map(entry, list.name == 'fault' ? entry.split(' ')[0] : !entry.contains('=') ? '*' :
      entry.split('=')[0] + (entry.lowerAscii().endsWith(' dry-run') ? ' dry-run' : ''))].map(targets,
      targets.map(target, targets.indexOf(target) != targets.lastIndexOf(target), string(list.subject) + ': ' +
      strings.quote(list.entries[targets.lastIndexOf(target)].find(r'^.{0,80}')) + ' repeats a port; write one entry for it'))[0])
      .filter(found, found.size() > 0)
  - name: missingPorts
    expression: >-
      variables.lexed.map(list, variables.kind == 'Service', list.entries.map(entry, entry.find(r'^\d+=')).map(prefix,
      prefix != '' && !variables.ports.exists(p, p.own == prefix), [string(list.key), prefix.replace('=', '')])).filter(found, found.size() > 0)
  # The entries of the first key with a missing port. Each targetPort is replaced by the ports that have no entry yet.
  - name: corrected
    expression: >-
      variables.lexed.filter(list, list.key == variables.missingPorts[0][0][0]).map(list, list.entries.map(entry, [entry.find(r'^\d+=')].map(prefix,
      prefix == '' || variables.ports.exists(p, p.own == prefix) ? string(entry) :
      variables.ports.map(p, p.target == prefix && !list.entries.exists(other, other.startsWith(p.own)),
      p.own + entry.substring(prefix.size())).join(','))[0]))[0]
  validations:
  - expression: variables.badSwitches.size() == 0
    messageExpression: >-
      variables.badSwitches[0].key + '=' + strings.quote(variables.badSwitches[0].value.find(r'(?s)^.{0,80}')) + ': neither "true" nor "false"; write ' +
      (variables.kind == 'Service' ? '"false" to keep the Service out of the mesh, or remove the label' :
      variables.badSwitches[0].key == 'inbound.aether.io/strict' ? '"true" to refuse plaintext' : '"true" to join the mesh, or "false" to stay out')
  - expression: variables.addedNulls.size() == 0
    messageExpression: >-
      variables.addedNulls[0].split('"')[1] + ' has no value; write one, or remove the key'
  - expression: variables.commented.size() == 0
    messageExpression: >-
      variables.commented[0].key + '=' + strings.quote(variables.commented[0].value.find(r'(?s)^.{0,80}')) +
      ': contains "#", which can hide entries; remove it, and put comments outside the value'
  - expression: variables.emptyLists.size() == 0
    messageExpression: "variables.emptyLists[0].key + ': empty value; remove the key'"
  - expression: variables.badPlainLists.size() == 0
    messageExpression: >-
      variables.badPlainLists[0].key + '=' + strings.quote(variables.badPlainLists[0].value.find(r'(?s)^.{0,80}')) +
      ': an element is empty or invalid; write it like "' + variables.plainLists[variables.badPlainLists[0].key][1] + '", without extra commas'
  - expression: variables.badEntries.size() == 0
    messageExpression: string(variables.badEntries[0][0])
  - expression: variables.repeatedPorts.size() == 0
    messageExpression: string(variables.repeatedPorts[0][0])
  - expression: variables.missingPorts.size() == 0
    messageExpression: >-
      variables.missingPorts[0][0][0] + ': the Service has no TCP port ' + variables.missingPorts[0][0][1] + '; ' +
      (variables.ports.size() == 0 ? 'add the port, or remove the entry' :
      '' in variables.corrected ? 'write each port once, and only these: ' + variables.ports.map(p, p.own.replace('=', '')).join(', ') :
      'write its port, not its targetPort: ' + (oldObject == null ? strings.quote(variables.corrected.join(',')) :
      'kubectl -n ' + request.namespace + ' annotate --overwrite service ' + request.name + ' ' + variables.missingPorts[0][0][0] +
      "='" + variables.corrected.join(',').replace("'", "'\\''") + "'"))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: portolan-invalid-values
spec:
  policyName: portolan-invalid-values
  validationActions: [Deny]
