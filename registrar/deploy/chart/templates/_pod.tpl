{{/* An image reference. Takes a dict with repository, tag and digest. */}}
{{- define "portolan.imageReference" -}}
{{ ternary (printf "%s@%s" .repository .digest) (printf "%s:%s" .repository .tag) (not (empty .digest)) | quote }}
{{- end }}

{{/* Takes a repository or an image reference. Not empty if it has the default name. */}}
{{- define "portolan.isUnpublished" -}}
{{ regexFind `^((index\.|registry-1\.)?docker\.io/)?portolan/registrar($|[:@])` . }}
{{- end }}

{{/*
The pull policy of the mesh's image. With another policy than Never, a node that lacks the default image would pull it from
Docker Hub, where this project does not publish it, and run it privileged.
*/}}
{{- define "portolan.pullPolicy" -}}
{{- $unpublished := and (include "portolan.isUnpublished" .Values.image.repository) (not .Values.image.digest) }}
{{- .Values.image.pullPolicy | default (ternary "IfNotPresent" "Never" (not $unpublished)) }}
{{- end }}

{{/* The image fields of a container that runs the registrar's binary. */}}
{{- define "portolan.image" -}}
image: {{ include "portolan.imageReference" (merge (dict) .Values.image (dict "tag" .Chart.AppVersion)) }}
imagePullPolicy: {{ include "portolan.pullPolicy" . }}
{{- end }}

{{/* The metadata and the selector of a workload. Takes a list: the root context and the name. */}}
{{- define "portolan.workload" -}}
{{- $name := last . -}}
metadata:
  name: {{ $name }}
  namespace: {{ (first .).Release.Namespace | quote }}
  labels: {app.kubernetes.io/name: {{ $name }}, app.kubernetes.io/part-of: portolan}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: {{ $name }}}
{{- end }}

{{/*
The metadata of a pod. Takes a dict with the root context, the name, and optionally the port with the pod's metrics and the
names of the settings that the pod depends on (default: all but those for outside calls). Their checksum makes an upgrade replace
the pod if one has changed.
*/}}
{{- define "portolan.podMetadata" -}}
{{- $all := include "portolan.settings" .root | fromYaml }}
{{- $read := list }}
{{- range .settings | default (omit $all "outsideCalls" "outsideHostLabel" | keys | sortAlpha) }}{{ $read = append $read (get $all .) }}{{ end }}
{{- $annotations := dict "checksum/settings" (toJson $read | sha256sum) }}
{{- with .metricsPort }}
{{- $annotations = merge $annotations (dict "prometheus.io/scrape" "true" "prometheus.io/port" . "prometheus.io/path" "/metrics") }}
{{- end -}}
labels: {{ merge (dict "app.kubernetes.io/name" .name "app.kubernetes.io/part-of" "portolan") (.root.Values.podLabels | default dict) | toJson }}
annotations: {{ merge (dict) (.root.Values.podAnnotations | default dict) $annotations | toJson }}
{{- end }}

{{/* The imagePullSecrets field of a pod, on a new line, if there are any. */}}
{{- define "portolan.pullSecrets" -}}
{{- with .Values.imagePullSecrets }}
      imagePullSecrets:
      {{- range . }}
      - name: {{ quote . }}
      {{- end }}
{{- end }}
{{- end }}

{{/* The nodes on which both DaemonSets run. */}}
{{- define "portolan.everyNode" -}}
nodeSelector: {kubernetes.io/os: linux}
affinity:
  nodeAffinity:
    requiredDuringSchedulingIgnoredDuringExecution:
      nodeSelectorTerms:
      - matchExpressions:
        - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
        - {key: type, operator: NotIn, values: [virtual-kubelet]}
tolerations:
- {operator: Exists}
{{- end }}

{{/* The nodes on which other pods run. Takes a dict with the name, the workload's values and the taints that it tolerates. */}}
{{- define "portolan.placement" -}}
nodeSelector: {{ merge (dict "kubernetes.io/os" "linux") (.values.nodeSelector | default dict) | toJson }}
tolerations:
{{- range .taints }}
- {key: {{ . }}, operator: Exists}
{{- end }}
- {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
- {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
{{- range .values.tolerations }}
- {{ toJson . }}
{{- end }}
topologySpreadConstraints:
- maxSkew: 1
  topologyKey: kubernetes.io/hostname
  whenUnsatisfiable: ScheduleAnyway
  labelSelector:
    matchLabels: {app.kubernetes.io/name: {{ .name }}}
{{- end }}

{{/* The placement of a pod that must start while the mesh is not ready. Takes a list: the workload's values and the name. */}}
{{- define "portolan.earlyPlacement" -}}
{{ include "portolan.placement" (dict "name" (last .) "values" (first .) "taints" (list "portolan.aether.io/not-ready"
  "startup-taint.cluster-autoscaler.kubernetes.io/portolan" "readiness.k8s.io/portolan" "node-role.kubernetes.io/control-plane")) }}
{{- end }}

{{/* The security context of an unprivileged container. Takes whether the platform picks the user ID, as OpenShift does. */}}
{{- define "portolan.unprivileged" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  runAsNonRoot: true
  {{- if not . }}
  runAsUser: 65534
  {{- end }}
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The volume with the root certificates of other meshes. */}}
{{- define "portolan.peerRoots" -}}
- name: peer-roots
  projected:
    sources:
    - configMap: {name: portolan-peer-roots, optional: true}
    - secret: {name: portolan-peer-roots, optional: true}
{{- end }}
