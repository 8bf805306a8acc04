# registrar/deploy with the images that `make lab-images` loads on the lab's nodes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../../../registrar/deploy]
components: [../../../registrar/deploy/components/imported-image]
images:
- {name: portolan/registrar, newTag: lab}
- {name: envoyproxy/envoy, newName: portolan/envoy, newTag: lab}
