# Mounts the directories named in the settings, for nodes whose container runtime does not use the defaults.
# docs/reference/kustomize.md lists them. The distribution components include this component, so it may be applied several
# times.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
replacements:
- source: {kind: ConfigMap, name: portolan, fieldPath: data.cniConfDir}
  targets:
  - select: {kind: DaemonSet, name: portolan-registrar}
    fieldPaths:
    - spec.template.spec.volumes.[name=cni-conf].hostPath.path
    - spec.template.spec.containers.[name=registrar].volumeMounts.[name=cni-conf].mountPath
- source: {kind: ConfigMap, name: portolan, fieldPath: data.cniBinDir}
  targets:
  - select: {kind: DaemonSet, name: portolan-registrar}
    fieldPaths:
    - spec.template.spec.volumes.[name=cni-bin].hostPath.path
    - spec.template.spec.containers.[name=registrar].volumeMounts.[name=cni-bin].mountPath
- source: {kind: ConfigMap, name: portolan, fieldPath: data.criSocketDir}
  targets:
  - select: {kind: DaemonSet, name: portolan-registrar}
    fieldPaths:
    - spec.template.spec.volumes.[name=cri].hostPath.path
    - spec.template.spec.containers.[name=registrar].volumeMounts.[name=cri].mountPath
- source: {kind: ConfigMap, name: portolan, fieldPath: data.runtimeNetnsDir}
  targets:
  - select: {kind: DaemonSet}
    fieldPaths:
    - spec.template.spec.volumes.[name=^netns$].hostPath.path
    - spec.template.spec.volumes.[name=^var-run-netns$].hostPath.path
    - spec.template.spec.containers.*.volumeMounts.[name=^netns$].mountPath
