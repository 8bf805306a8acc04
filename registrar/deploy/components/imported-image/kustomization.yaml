# For an image that you import on the nodes. Without this component, a node that lacks the image pulls
# portolan/registrar from Docker Hub, where this project does not publish it, and runs it privileged.
# List it last, so that it also covers the containers of other components:
#
#   components: [portolan/registrar/deploy/components/imported-image]
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
# Only the replacement below reads this key. A replacement selects containers by their image, whereas a
# patch needs their names or positions.
configMapGenerator:
- name: portolan
  behavior: merge
  literals: [imagePullPolicy=Never]
replacements:
- source: {kind: ConfigMap, name: portolan, fieldPath: data.imagePullPolicy}
  targets:
  - select: {kind: DaemonSet, labelSelector: app.kubernetes.io/part-of=portolan}
    fieldPaths: ["spec.template.spec.containers.[image=^portolan/registrar].imagePullPolicy"]
  - select: {kind: Deployment, labelSelector: app.kubernetes.io/part-of=portolan}
    fieldPaths: ["spec.template.spec.containers.[image=^portolan/registrar].imagePullPolicy"]
  - select: {kind: DaemonSet, name: portolan-dataplane}
    fieldPaths: ["spec.template.spec.initContainers.[image=^portolan/registrar].imagePullPolicy"]
