---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    controller-gen.kubebuilder.io/version: v0.23.0
  name: importedservices.federation.aether.io
spec:
  group: federation.aether.io
  names:
    categories:
    - portolan
    kind: ImportedService
    listKind: ImportedServiceList
    plural: importedservices
    singular: importedservice
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.host
      name: Host
      type: string
    - jsonPath: .spec.ports
      name: Ports
      type: string
    - jsonPath: .spec.peer
      name: Peer
      type: string
    - jsonPath: .spec.state
      name: State
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: |-
          ImportedService is a service that a peer offers to this mesh, as it came. Each registrar decides
          anew what the peer may bring. Its FederationPeer owns it, and it is deleted with that. Do not edit
          it: export the service in the peer's mesh.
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
            description: What the peer offers.
            properties:
              host:
                description: Host is the host name by which it is called, for people.
                maxLength: 253
                type: string
              id:
                description: ID is the peer's key of the service.
                maxLength: 1024
                minLength: 1
                type: string
              peer:
                description: Peer is the name of the FederationPeer.
                maxLength: 63
                minLength: 1
                type: string
              ports:
                description: Ports are those that it is called by, for people.
                maxLength: 16384
                type: string
              service:
                description: Service is the FederatedService as JSON.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              state:
                description: |-
                  State is imported, or begins with refused, for people: what the peer may bring changes with its
                  FederationPeer, whose status has the reason.
                maxLength: 63
                type: string
            required:
            - id
            - peer
            - service
            type: object
            x-kubernetes-map-type: atomic
        required:
        - spec
        type: object
    selectableFields:
    - jsonPath: .spec.peer
    served: true
    storage: true
    subresources: {}
