{{- /* registrar/deploy/components/federation/sessions.yaml explains the fields, and TestChartEqualsKustomize compares the two. */}}
{{- $v := .Values }}
{{- if $v.federation.enabled }}
{{- /* The registrars report their open ports at their metrics address. */}}
{{- $nodePort := regexFind "[0-9]+$" (include "portolan.settings" . | fromYaml).metricsAddress | default "15073" -}}
apiVersion: apps/v1
kind: Deployment
{{ include "portolan.workload" (list . "portolan-federation") }}
  replicas: {{ int $v.federation.replicas }}
  template:
    metadata:
      {{- include "portolan.podMetadata" (dict "root" . "name" "portolan-federation" "metricsPort" "15073") | nindent 6 }}
    spec:
      serviceAccountName: portolan-federation
      {{- include "portolan.pullSecrets" . }}
      {{- include "portolan.placement" (dict "name" "portolan-federation" "values" $v.federation) | nindent 6 }}
      securityContext: {fsGroup: 65534, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: federation
        {{- include "portolan.image" . | nindent 8 }}
        command: [/usr/local/bin/registrar, federation, run]
        args:
        - --name=$(POD_NAME)
        - --pod-address=$(POD_IP)
        - --namespace=$(POD_NAMESPACE)
        - --mesh-domain=$(MESH_DOMAIN)
        - --vip-range=$(VIP_RANGE)
        - --vip-range6=$(VIP_RANGE6)
        - --federation-ingress=$(INGRESS)
        - --federation-session-names=$(SESSION_NAMES)
        - --federation-nodes=portolan-nodes:{{ $nodePort }}
        - --federation-roots=/etc/portolan/peer-roots
        - --state-dir=/var/lib/portolan/federation
        - --http-address=:15073
        - --log-level=$(LOG_LEVEL)
        {{- if $v.allowDisruptiveChange }}
        - --allow-disruptive-change
        {{- end }}
        {{- range $v.federation.extraArgs }}
        - {{ quote . }}
        {{- end }}
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        {{- include "portolan.settingsEnv" (list "meshDomain" "vipRange" "vipRange6" "ingress" "sessionNames" "logLevel") | indent 8 }}
        ports:
        - {name: sessions, containerPort: 15444}
        - {name: metrics, containerPort: 15073}
        livenessProbe:
          httpGet: {port: 15073, path: /healthz}
          timeoutSeconds: 10
          failureThreshold: 6
        resources: {{ toJson $v.federation.resources }}
        {{- include "portolan.unprivileged" false | nindent 8 }}
        volumeMounts:
        - {name: state, mountPath: /var/lib/portolan}
        - {name: peer-roots, mountPath: /etc/portolan/peer-roots}
      volumes:
      - {name: state, emptyDir: {medium: Memory, sizeLimit: 256Mi}}
      {{- include "portolan.peerRoots" . | nindent 6 }}
---
apiVersion: v1
kind: Service
metadata:
  name: portolan-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels: {app.kubernetes.io/part-of: portolan}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: portolan-dataplane}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: portolan-federation
  namespace: {{ .Release.Namespace | quote }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: portolan-federation}
  policyTypes: [Ingress]
  ingress:
  - ports: [{protocol: TCP, port: 15444}, {protocol: TCP, port: 15073}]
{{- if $v.federation.loadBalancer.enabled }}
{{- range .Files.Get "generated/components/federation-loadbalancer/services.yaml" | splitList "\n---\n" }}
{{- $service := fromYaml . }}
{{- $_ := set $service.metadata "namespace" $.Release.Namespace }}
{{- with $v.federation.loadBalancer.annotations }}{{ $_ := set $service.metadata "annotations" . }}{{ end }}
---
{{ toYaml $service }}
{{- end }}
{{- end }}
{{- end }}
