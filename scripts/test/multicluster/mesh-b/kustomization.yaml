# One cluster's mesh as docs/guides/federation.md describes it, with the lab's images.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../../../registrar/deploy]
components: [../../../../registrar/deploy/components/federation]
configMapGenerator:
- name: portolan
  behavior: merge
  literals: [meshDomain=mesh-b.example, "ingress=10.210.0.1:15443"]
images:
- {name: portolan/registrar, newTag: lab}
- {name: envoyproxy/envoy, newName: portolan/envoy, newTag: lab}
# One node needs only one signer.
replicas: [{name: portolan-signer, count: 1}]
