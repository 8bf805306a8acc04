# Federates the cluster with other meshes: FederationPeers configure it, and the Deployment portolan-federation runs
# the sessions. docs/guides/federation.md shows how. In an overlay:
#
#   components: [portolan/registrar/deploy/components/federation]
#
# If this mesh exports services, set "ingress" to the addresses at which other meshes reach the nodes.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- crd/federation.aether.io_federationpeers.yaml
- crd/federation.aether.io_importedservices.yaml
- rbac.yaml
- policy.yaml
- sessions.yaml
patches:
- target: {kind: DaemonSet, name: portolan-registrar}
  patch: |-
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --federation-peers}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --federation-ingress=$(INGRESS)}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --federation-roots=/etc/portolan/peer-roots}
    # make bench-kubernetes ROWS=imports: 1,000 services of other meshes add about 100 MB.
    - {op: replace, path: /spec/template/spec/containers/0/resources/requests/memory, value: 256Mi}
    - {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: peer-roots, mountPath: /etc/portolan/peer-roots}}
    # The same volume is in sessions.yaml.
    - op: add
      path: /spec/template/spec/volumes/-
      value:
        name: peer-roots
        projected:
          sources:
          - configMap: {name: portolan-peer-roots, optional: true}
          - secret: {name: portolan-peer-roots, optional: true}
    - {op: add, path: /spec/template/spec/containers/0/env/-, value: {name: INGRESS, valueFrom: {configMapKeyRef: {name: portolan, key: ingress}}}}
# The signer, not the requester, chooses the hosts in the session certificate.
- target: {kind: Deployment, name: portolan-signer}
  patch: |-
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --federation-ingress=$(INGRESS)}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --federation-session-names=$(SESSION_NAMES)}
    - {op: add, path: /spec/template/spec/containers/0/env/-, value: {name: INGRESS, valueFrom: {configMapKeyRef: {name: portolan, key: ingress}}}}
    - {op: add, path: /spec/template/spec/containers/0/env/-, value: {name: SESSION_NAMES, valueFrom: {configMapKeyRef: {name: portolan, key: sessionNames}}}}
