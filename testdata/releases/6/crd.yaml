---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  name: serviceendpoints.endpoint.aether.io
spec:
  group: endpoint.aether.io
  names:
    categories:
    - portolan
    kind: ServiceEndpoint
    listKind: ServiceEndpointList
    plural: serviceendpoints
    shortNames:
    - sep
    singular: serviceendpoint
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.service
      name: Service
      type: string
    - jsonPath: .spec.ports
      name: Ports
      type: string
    - jsonPath: .spec.nodeName
      name: Node
      type: string
    - jsonPath: .spec.health
      name: Health
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    - jsonPath: .spec.clusterName
      name: Mesh name
      priority: 1
      type: string
    - jsonPath: .spec.ip
      name: Address
      priority: 1
      type: string
    - jsonPath: .spec.serviceAccount
      name: Account
      priority: 1
      type: string
    - jsonPath: .spec.portHealth
      name: Ports that differ
      priority: 1
      type: string
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          ServiceEndpoint is one pod of the mesh with the ports of its mesh hostname. The registrar
          of the pod's node writes it, and restores it after a change or deletion by another
          client. Do not edit it.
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
            description: What the pod offers.
            properties:
              addresses:
                description: Addresses are the pod's addresses of both families, ip
                  first.
                items:
                  description: Address is an IP address in its textual form, without
                    zone.
                  maxLength: 45
                  type: string
                  x-kubernetes-validations:
                  - message: must be an IP address without zone
                    rule: isIP(self)
                maxItems: 8
                type: array
                x-kubernetes-list-type: atomic
              clusterName:
                description: ClusterName is the service's mesh hostname. It is informational.
                maxLength: 253
                type: string
              containerID:
                description: ContainerID is the sandbox's CNI container ID.
                maxLength: 253
                type: string
              generation:
                description: Generation increases each time the record's single writer
                  changes it. Readers keep the highest.
                format: int64
                minimum: 1
                type: integer
              health:
                description: Health is the health of the default port. Ports with
                  a different health are listed in portHealth.
                enum:
                - Healthy
                - Unhealthy
                - Draining
                type: string
              ip:
                description: IP is the pod's primary address.
                maxLength: 45
                type: string
                x-kubernetes-validations:
                - message: must be an IP address without zone
                  rule: isIP(self)
              locality:
                description: Locality is where the pod's node is.
                properties:
                  region:
                    description: Region may be empty.
                    maxLength: 63
                    type: string
                  zone:
                    description: Zone may be empty.
                    maxLength: 63
                    type: string
                type: object
                x-kubernetes-map-type: atomic
              metadata:
                additionalProperties:
                  description: MetadataValue is the value of a subset key.
                  maxLength: 253
                  type: string
                description: Metadata holds the subset keys and values of this endpoint,
                  and the mesh's reserved keys.
                maxProperties: 32
                type: object
                x-kubernetes-map-type: atomic
                x-kubernetes-validations:
                - message: a key has at most 63 bytes
                  rule: self.all(key, size(key) <= 63)
              nodeName:
                description: NodeName is the pod's node. Only that node's registrar
                  may write the object.
                maxLength: 253
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: an endpoint does not move to another node
                  rule: self == oldSelf
              podName:
                description: PodName is the pod's name.
                maxLength: 253
                type: string
              podUID:
                description: PodUID is the pod's UID.
                maxLength: 128
                type: string
              port:
                description: Port is the default port. Without it the pod has no mesh
                  hostname.
                format: int32
                maximum: 65535
                minimum: 1
                type: integer
              portHealth:
                additionalProperties:
                  description: Health is whether traffic may be sent to an endpoint
                    or to one port of it.
                  enum:
                  - Healthy
                  - Unhealthy
                  - Draining
                  type: string
                description: PortHealth maps port numbers to their health, for ports
                  whose health differs from the health field.
                maxProperties: 64
                type: object
                x-kubernetes-map-type: atomic
              ports:
                description: |-
                  Ports lists all served ports in ascending order, each with its protocol unless that is http:
                  "8080,9090=h2,5432=tcp". If it is absent, the pod serves only the default port. Readers do not route to
                  a port whose protocol they do not know.
                maxLength: 1472
                pattern: ^[1-9][0-9]{0,4}(=[-a-z0-9]{1,16})?(,[1-9][0-9]{0,4}(=[-a-z0-9]{1,16})?)*$
                type: string
                x-kubernetes-validations:
                - message: at most 64 ports
                  rule: self.split(',').size() <= 64
              service:
                description: Service is the name of the service, a DNS label.
                maxLength: 63
                minLength: 1
                pattern: ^[a-z0-9]([-a-z0-9]*[a-z0-9])?$
                type: string
              serviceAccount:
                description: ServiceAccount is the account of the pod's SPIFFE ID.
                maxLength: 253
                minLength: 1
                pattern: ^[-a-zA-Z0-9._]+$
                type: string
              sinceUnixNanos:
                description: |-
                  SinceUnixNanos is when the pod was added, in nanoseconds since 1970. If two records have the same
                  address, a healthy record wins, then the newer record.
                format: int64
                minimum: 0
                type: integer
              trustDomain:
                description: TrustDomain is the SPIFFE trust domain.
                maxLength: 255
                minLength: 1
                pattern: ^[-a-z0-9._]+$
                type: string
              uid:
                description: 'UID of the record: the sandbox''s container ID and its
                  interface.'
                maxLength: 512
                minLength: 1
                type: string
                x-kubernetes-validations:
                - message: the uid of a record does not change
                  rule: self == oldSelf
              weight:
                description: Weight is the load-balancing weight. The default is 1.
                format: int32
                maximum: 65535
                minimum: 1
                type: integer
            required:
            - generation
            - ip
            - nodeName
            - service
            - serviceAccount
            - trustDomain
            - uid
            type: object
            x-kubernetes-map-type: atomic
            x-kubernetes-validations:
            - message: port is missing although there are ports
              rule: '!has(self.ports) || has(self.port)'
            - message: port is not among ports
              rule: '!has(self.ports) || !has(self.port) || self.ports.split('','').exists(p,
                p.split(''='')[0] == string(self.port))'
        required:
        - spec
        type: object
    selectableFields:
    - jsonPath: .spec.service
    - jsonPath: .spec.nodeName
    served: true
    storage: true
    subresources: {}
