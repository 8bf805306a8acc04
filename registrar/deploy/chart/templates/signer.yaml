{{- /* registrar/deploy/signer.yaml explains the fields, and TestChartEqualsKustomize compares the two. */}}
{{- $v := .Values }}
{{- if not $v.spire.enabled -}}
apiVersion: apps/v1
kind: Deployment
{{ include "portolan.workload" (list . "portolan-signer") }}
  replicas: {{ int $v.signer.replicas }}
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  template:
    metadata:
      {{- include "portolan.podMetadata" (dict "root" . "name" "portolan-signer") | nindent 6 }}
    spec:
      serviceAccountName: portolan-signer
      {{- include "portolan.pullSecrets" . }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-cluster-critical
      {{- include "portolan.earlyPlacement" (list .Values.signer "portolan-signer") | nindent 6 }}
      containers:
      - name: signer
        {{- include "portolan.image" . | nindent 8 }}
        command: [/usr/local/bin/registrar, signer]
        args:
        - --name=$(POD_NAME)
        - --namespace=$(POD_NAMESPACE)
        - --trust-domain=$(MESH_DOMAIN)
        - --vip-range=$(VIP_RANGE)
        - --vip-range6=$(VIP_RANGE6)
        - --bypass-namespaces=$(BYPASS_NAMESPACES)
        - --svid-lifetime=$(SVID_LIFETIME)
        - --log-level=$(LOG_LEVEL)
        {{- if $v.federation.enabled }}
        - --federation-ingress=$(INGRESS)
        - --federation-session-names=$(SESSION_NAMES)
        {{- end }}
        {{- with $v.signer.issuerSecret }}
        - --issuer-secret={{ . }}
        {{- end }}
        {{- with $v.signer.extraRootsConfigMap }}
        - --extra-roots-configmap={{ . }}
        {{- end }}
        {{- if $v.allowDisruptiveChange }}
        - --allow-disruptive-change
        {{- end }}
        {{- range $v.signer.extraArgs }}
        - {{ quote . }}
        {{- end }}
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        {{- include "portolan.settingsEnv" (list "meshDomain" "vipRange" "vipRange6" "bypassNamespaces" "svidLifetime" "logLevel") | indent 8 }}
        {{- if $v.federation.enabled }}
        {{- include "portolan.settingsEnv" (list "ingress" "sessionNames") | indent 8 }}
        {{- end }}
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 15072, path: /healthz}
          timeoutSeconds: 10
          failureThreshold: 6
        resources: {{ toJson $v.signer.resources }}
        {{- include "portolan.unprivileged" (eq $v.platform "openshift") | nindent 8 }}
{{- if or $v.signer.issuerSecret $v.signer.extraRootsConfigMap }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: portolan-signer-issuer
  namespace: {{ quote .Release.Namespace }}
rules:
{{- with $v.signer.issuerSecret }}
- {apiGroups: [""], resources: [secrets], resourceNames: [{{ quote . }}], verbs: [get]}
{{- end }}
{{- with $v.signer.extraRootsConfigMap }}
- {apiGroups: [""], resources: [configmaps], resourceNames: [{{ quote . }}], verbs: [get]}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: portolan-signer-issuer
  namespace: {{ quote .Release.Namespace }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: portolan-signer-issuer}
subjects:
- {kind: ServiceAccount, name: portolan-signer, namespace: {{ quote .Release.Namespace }}}
{{- end }}
{{- end }}
