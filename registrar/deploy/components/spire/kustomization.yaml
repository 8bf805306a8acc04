# Gets certificates from each node's SPIRE agent, through its Delegated Identity API, and
# removes portolan-signer. The agent's admin_socket_path must be
# /run/spire/admin/admin.sock; for another path, patch the flag and the volume spire-admin
# too. docs/guides/spire.md describes how to configure SPIRE. In an overlay:
#
#   components: [portolan/registrar/deploy/components/spire]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
- target: {kind: DaemonSet, name: portolan-registrar}
  patch: |-
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --identity=spire}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --spire-admin-socket=/run/spire/admin/admin.sock}
    - {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: spire-admin, mountPath: /run/spire/admin, readOnly: true}}
    # Mount the directory, because a restarting agent recreates the socket.
    - {op: add, path: /spec/template/spec/volumes/-, value: {name: spire-admin, hostPath: {path: /run/spire/admin, type: DirectoryOrCreate}}}
- target: {name: portolan-signer}
  patch: |-
    $patch: delete
    apiVersion: v1
    kind: all
    metadata: {name: portolan-signer}
