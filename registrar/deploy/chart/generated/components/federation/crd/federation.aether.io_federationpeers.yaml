---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  name: federationpeers.federation.aether.io
spec:
  group: federation.aether.io
  names:
    categories:
    - portolan
    kind: FederationPeer
    listKind: FederationPeerList
    plural: federationpeers
    singular: federationpeer
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.trustDomain
      name: Trust domain
      type: string
    - jsonPath: .status.conditions[?(@.type=='Accepted')].status
      name: Accepted
      type: string
    - jsonPath: .status.session
      name: Session
      type: string
    - jsonPath: .status.offered
      name: Offered
      type: integer
    - jsonPath: .status.imported
      name: Imported
      type: integer
    - jsonPath: .status.refused
      name: Refused
      type: integer
    - jsonPath: .status.lastContact
      name: Last contact
      priority: 1
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          FederationPeer is another mesh with which this mesh federates. The object's name is the local name for that
          mesh.
        properties:
          apiVersion:
            description: |-
              APIVersion defines the versioned schema of this representation of an object.
              Servers should convert recognized schemas to the latest internal value, and
              may reject unrecognized values.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#resources
            type: string
          kind:
            description: |-
              Kind is a string value representing the REST resource this object represents.
              Servers may infer this from the endpoint the client submits requests to.
              Cannot be updated.
              In CamelCase.
              More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds
            type: string
          metadata:
            type: object
          spec:
            description: What is exported to the peer, and what may be imported from
              it.
            properties:
              addresses:
                description: |-
                  Addresses are the prefixes, IP addresses and hostnames allowed for the peer's ingress. If the list is
                  empty, nothing is imported.
                items:
                  description: Text is an address, a domain or a prefix.
                  maxLength: 259
                  minLength: 1
                  type: string
                maxItems: 256
                nullable: true
                type: array
                x-kubernetes-list-type: atomic
              callers:
                description: |-
                  Callers are the source prefixes and IP addresses from which the peer calls cleartext exports. It has no
                  effect, because a FederationPeer cannot export without TLS.
                items:
                  description: Text is an address, a domain or a prefix.
                  maxLength: 259
                  minLength: 1
                  type: string
                maxItems: 256
                type: array
                x-kubernetes-list-type: atomic
              cleartext:
                description: Cleartext allows connections without TLS to services
                  that ask for it.
                nullable: true
                type: boolean
              domains:
                description: Domains are the DNS domains in which the peer may offer
                  names. The default is its trust domain.
                items:
                  description: Text is an address, a domain or a prefix.
                  maxLength: 259
                  minLength: 1
                  type: string
                maxItems: 64
                minItems: 1
                nullable: true
                type: array
                x-kubernetes-list-type: atomic
              exportNamespaces:
                description: |-
                  ExportNamespaces lists the namespaces whose pods may export their service to the peer with the
                  annotation endpoint.aether.io/export-to. "*" allows all namespaces.
                items:
                  description: NamespaceName is a namespace, or "*" for all.
                  maxLength: 63
                  pattern: ^(\*|[a-z0-9]([-a-z0-9]*[a-z0-9])?)$
                  type: string
                maxItems: 1024
                nullable: true
                type: array
                x-kubernetes-list-type: set
              exports:
                description: Exports are the services of this mesh that the peer may
                  call.
                items:
                  description: Export is a service that a peer may call.
                  properties:
                    cleartext:
                      description: |-
                        Cleartext is reserved. An export that sets it is refused, because only a federation file can export a
                        service without TLS.
                      nullable: true
                      type: boolean
                    cleartextPort:
                      description: CleartextPort is reserved, like Cleartext.
                      format: int32
                      maximum: 65535
                      minimum: 1
                      nullable: true
                      type: integer
                    ingress:
                      description: Ingress are the addresses of the mesh that lead
                        to the service. Omit the field to use all of them.
                      items:
                        description: Text is an address, a domain or a prefix.
                        maxLength: 259
                        minLength: 1
                        type: string
                      maxItems: 64
                      minItems: 1
                      nullable: true
                      type: array
                      x-kubernetes-list-type: atomic
                    ports:
                      description: Ports are the exported ports. Omit the field to
                        export all ports.
                      items:
                        description: PortNumber is a port.
                        format: int32
                        maximum: 65535
                        minimum: 1
                        type: integer
                      maxItems: 64
                      minItems: 1
                      nullable: true
                      type: array
                      x-kubernetes-list-type: set
                    service:
                      description: Service is service.namespace for a mesh hostname,
                        or service.namespace.svc for a Kubernetes Service.
                      maxLength: 131
                      pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?\.[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.svc)?$
                      type: string
                  required:
                  - service
                  type: object
                  x-kubernetes-validations:
                  - message: 'cleartextPort needs cleartext: true and exactly one
                      port in ports'
                    rule: '!has(self.cleartextPort) || has(self.cleartext) && self.cleartext
                      && has(self.ports) && self.ports.size() == 1'
                  - message: 'ports, ingress, cleartext or cleartextPort has no value;
                      write one, such as ports: [8080], or remove the field; an entry
                      without ports exports all ports'
                    rule: 'size(dyn(self)) == 1 + (has(self.ports) ? 1 : 0) + (has(self.ingress)
                      ? 1 : 0) + (has(self.cleartext) ? 1 : 0) + (has(self.cleartextPort)
                      ? 1 : 0)'
                maxItems: 4096
                nullable: true
                type: array
                x-kubernetes-list-type: atomic
              roots:
                description: |-
                  Roots are the CA certificates that sign the peer's identities. The value is either inline PEM, as
                  printed by `registrar federation roots` in the peer's mesh, or a key of the ConfigMap or Secret
                  portolan-peer-roots in this namespace.
                maxLength: 131072
                type: string
                x-kubernetes-validations:
                - message: must be certificates as PEM, or a key of the ConfigMap
                    or Secret portolan-peer-roots
                  rule: self.contains('-----BEGIN CERTIFICATE-----') || self.matches('^[-._a-zA-Z0-9]{1,253}$')
              services:
                description: |-
                  Services lists the services of a peer without a session, as printed by `registrar federation offer` in
                  the peer's mesh.
                maxLength: 1048576
                minLength: 1
                nullable: true
                type: string
              session:
                description: |-
                  Session configures the exchange of services with the peer. Without a session, only the services field is
                  imported.
                nullable: true
                properties:
                  address:
                    description: Address is the peer's host:port. If it is absent,
                      the peer connects to this mesh.
                    maxLength: 259
                    minLength: 1
                    nullable: true
                    type: string
                  context:
                    description: |-
                      Context is a token that some other implementations require. Anyone who can read this object can read the
                      token.
                    maxLength: 4096
                    minLength: 1
                    nullable: true
                    type: string
                  identity:
                    description: |-
                      Identity is the identity that the peer must present: a SPIFFE ID in its trust domain, or a DNS name. The
                      default is the session identity of a Portolan mesh.
                    maxLength: 2048
                    minLength: 1
                    nullable: true
                    type: string
                type: object
                x-kubernetes-map-type: atomic
                x-kubernetes-validations:
                - message: 'address, identity or context has no value; write one or
                    remove the field; write session: {} if the peer connects to this
                    mesh'
                  rule: 'size(dyn(self)) == (has(self.address) ? 1 : 0) + (has(self.identity)
                    ? 1 : 0) + (has(self.context) ? 1 : 0)'
              trustDomain:
                description: TrustDomain of the peer's identities.
                maxLength: 255
                minLength: 1
                pattern: ^[-a-z0-9._]+$
                type: string
            required:
            - roots
            - trustDomain
            type: object
            x-kubernetes-validations:
            - message: a session brings the peer's services; remove services or session
              rule: '!has(self.session) || !has(self.services)'
            - message: 'session, exports, exportNamespaces, domains, addresses, cleartext
                or services has no value; write one, such as session: {} or exports:
                [], or remove the field'
              rule: 'size(dyn(self)) == 2 + (has(self.session) ? 1 : 0) + (has(self.exports)
                ? 1 : 0) + (has(self.exportNamespaces) ? 1 : 0) + (has(self.callers)
                ? 1 : 0) + (has(self.domains) ? 1 : 0) + (has(self.addresses) ? 1
                : 0) + (has(self.cleartext) ? 1 : 0) + (has(self.services) ? 1 : 0)'
          status:
            description: The state of the federation with the peer.
            properties:
              conditions:
                description: Conditions are Accepted, Connected and Synced.
                items:
                  description: Condition contains details for one aspect of the current
                    state of this API Resource.
                  properties:
                    lastTransitionTime:
                      description: |-
                        lastTransitionTime is the last time the condition transitioned from one status to another.
                        This should be when the underlying condition changed.  If that is not known, then using the time when the API field changed is acceptable.
                      format: date-time
                      type: string
                    message:
                      default: ""
                      description: |-
                        message is a human readable message indicating details about the transition.
                        This may be an empty string.
                      maxLength: 32768
                      type: string
                    observedGeneration:
                      description: |-
                        observedGeneration represents the .metadata.generation that the condition was set based upon.
                        For instance, if .metadata.generation is currently 12, but the .status.conditions[x].observedGeneration is 9, the condition is out of date
                        with respect to the current state of the instance.
                      format: int64
                      minimum: 0
                      type: integer
                    reason:
                      description: |-
                        reason contains a programmatic identifier indicating the reason for the condition's last transition.
                        Producers of specific condition types may define expected values and meanings for this field,
                        and whether the values are considered a guaranteed API.
                        The value should be a CamelCase string.
                        This field may not be empty.
                      maxLength: 1024
                      minLength: 1
                      pattern: ^[A-Za-z]([A-Za-z0-9_,:]*[A-Za-z0-9_])?$
                      type: string
                    status:
                      description: status of the condition, one of True, False, Unknown.
                      enum:
                      - "True"
                      - "False"
                      - Unknown
                      type: string
                    type:
                      description: type of condition in CamelCase or in foo.example.com/CamelCase.
                      maxLength: 316
                      pattern: ^([a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*/)?(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])$
                      type: string
                  required:
                  - lastTransitionTime
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              imported:
                description: Imported counts the services that this mesh imports from
                  the peer.
                format: int32
                type: integer
              inForce:
                description: |-
                  InForce is the last valid version of the peer, as JSON. It is set while the newest version is rejected
                  and the peer has a session. The process that runs the sessions reads it at startup.
                type: string
              lastContact:
                description: LastContact is when the peer last sent a message.
                format: date-time
                type: string
              offered:
                description: Offered counts the services that this mesh offers to
                  the peer.
                format: int32
                type: integer
              refused:
                description: Refused counts the services that either side refuses.
                format: int32
                type: integer
              services:
                description: Services lists up to 256 exported and imported services,
                  starting with those that have problems.
                items:
                  description: ServiceState is the state of a service that this mesh
                    exports or imports.
                  properties:
                    problems:
                      description: |-
                        Problems explains why either side refused the service, and what behaves differently than its owner may
                        expect.
                      items:
                        type: string
                      type: array
                      x-kubernetes-list-type: atomic
                    service:
                      description: Service is the owner's name for it.
                      type: string
                    state:
                      description: State begins with "exported" or "imported".
                      type: string
                  required:
                  - service
                  - state
                  type: object
                type: array
                x-kubernetes-list-type: atomic
              session:
                description: Session is connecting, syncing, synced, stale or denied;
                  none without a session.
                type: string
            type: object
        required:
        - spec
        type: object
        x-kubernetes-validations:
        - message: 'metadata.name must be a DNS label: a-z, 0-9 and - inside, at most
            63 bytes'
          rule: self.metadata.name.matches('^[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?$')
    served: true
    storage: true
    subresources:
      status: {}
