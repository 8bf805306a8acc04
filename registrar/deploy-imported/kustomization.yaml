# kubectl apply --server-side -k registrar/deploy-imported
# The manifests with their default settings, for an image that you have imported on every node.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [../deploy]
components: [../deploy/components/imported-image]
