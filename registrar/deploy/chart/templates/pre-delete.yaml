{{- /*
A registrar removes the mesh from its node when it sees its DaemonSet deleted. Helm deletes all objects without waiting, so
this hook deletes the DaemonSets first, while the registrars still have their permissions.
*/}}
{{- define "portolan.preDeleteMetadata" -}}
metadata:
  name: {{ .name | default "portolan-pre-delete" }}
  {{- if not .clusterScoped }}
  namespace: {{ .root.Release.Namespace | quote }}
  {{- end }}
  annotations:
    helm.sh/hook: pre-delete
    helm.sh/hook-weight: {{ .weight | default "-1" | quote }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
{{- end -}}
apiVersion: v1
kind: ServiceAccount
{{ include "portolan.preDeleteMetadata" (dict "root" .) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "portolan.preDeleteMetadata" (dict "root" .) }}
rules:
- apiGroups: [apps]
  resources: [daemonsets]
  resourceNames: [portolan-registrar, portolan-dataplane]
  verbs: [get, delete]
- apiGroups: [""]
  resources: [pods]
  verbs: [list]
- apiGroups: [batch]
  resources: [jobs]
  resourceNames: [portolan-pre-delete]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "portolan.preDeleteMetadata" (dict "root" .) }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: portolan-pre-delete}
subjects:
- {kind: ServiceAccount, name: portolan-pre-delete, namespace: {{ .Release.Namespace | quote }}}
{{- $clusterScoped := dict "root" . "name" (print "portolan-pre-delete-" .Release.Namespace) "clusterScoped" true }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
{{ include "portolan.preDeleteMetadata" $clusterScoped }}
rules:
- apiGroups: [""]
  resources: [nodes]
  verbs: [list, patch] # nodepolicy.yaml lets it only remove the temporary startup taint
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
{{ include "portolan.preDeleteMetadata" $clusterScoped }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $clusterScoped.name }}}
subjects:
- {kind: ServiceAccount, name: portolan-pre-delete, namespace: {{ .Release.Namespace | quote }}}
{{- if eq .Values.platform "openshift" }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "portolan.preDeleteMetadata" (dict "root" . "name" "portolan-pre-delete-hostnetwork") }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "system:openshift:scc:hostnetwork-v2"}
subjects:
- {kind: ServiceAccount, name: portolan-pre-delete, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
---
apiVersion: batch/v1
kind: Job
{{ include "portolan.preDeleteMetadata" (dict "root" . "weight" "1") }}
spec:
  backoffLimit: 0 # the command retries by itself
  # A pod that cannot start must not start later, and delete the DaemonSets of a new installation.
  activeDeadlineSeconds: 280
  template:
    metadata:
      {{- include "portolan.podMetadata" (dict "root" . "name" "portolan-pre-delete") | nindent 6 }}
    spec:
      serviceAccountName: portolan-pre-delete
      {{- include "portolan.pullSecrets" . }}
      restartPolicy: Never
      hostNetwork: true # it must start even if a broken mesh keeps other pods from starting
      priorityClassName: system-cluster-critical
      {{- include "portolan.earlyPlacement" (list .Values.signer "portolan-pre-delete") | nindent 6 }}
      containers:
      - name: pre-delete
        {{- include "portolan.image" . | nindent 8 }}
        command: [/usr/local/bin/registrar, pre-delete, {{ print "--namespace=" .Release.Namespace | quote }}]
        {{- /* helm template finds no object. Unlike Argo CD, other tools that apply its output run this Job immediately. */}}
        {{- if not (lookup "v1" "Namespace" "" "kube-system") }}
        args: [--from-template]
        {{- end }}
        resources: {requests: {cpu: 10m, memory: 64Mi}}
        {{- include "portolan.unprivileged" (eq .Values.platform "openshift") | nindent 8 }}
