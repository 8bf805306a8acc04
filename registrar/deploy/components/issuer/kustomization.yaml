# Lets the signer use your own CA from the kubernetes.io/tls Secret portolan-issuer, and trust the additional roots in
# the ConfigMap portolan-extra-roots, which you must create, although it may be empty. docs/reference/certificates.md describes
# how to move a running mesh to this CA. In an overlay:
#
#   components: [portolan/registrar/deploy/components/issuer]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [rbac.yaml]
patches:
- target: {kind: Deployment, name: portolan-signer}
  patch: |-
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --issuer-secret=portolan-issuer}
    - {op: add, path: /spec/template/spec/containers/0/args/-, value: --extra-roots-configmap=portolan-extra-roots}
