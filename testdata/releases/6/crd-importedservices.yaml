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
          ImportedService is a service that a peer offers to this mesh, stored as it was received. Each registrar
          checks it against the peer's configuration. It is owned by its FederationPeer and is deleted with it. Do not
          edit it. To change it, change the export in the peer's mesh.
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
                description: Host is the hostname that clients call. It is informational.
                maxLength: 253
                type: string
              id:
                description: ID is the peer's resource ID for the service.
                maxLength: 1024
                minLength: 1
                type: string
              peer:
                description: Peer is the name of the FederationPeer.
                maxLength: 63
                minLength: 1
                type: string
              ports:
                description: Ports are the ports that clients call. They are informational.
                maxLength: 16384
                type: string
              service:
                description: Service is the FederatedService as JSON.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              state:
                description: |-
                  State is "imported" or begins with "refused". It is informational, because what the peer may offer
                  changes with its FederationPeer. The FederationPeer's status contains the reason for a refusal.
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
