{{- /* registrar/deploy/registrar.yaml explains the fields, and TestChartEqualsKustomize compares the two. */}}
{{- $v := .Values }}
{{- $settings := include "portolan.settings" . | fromYaml }}
{{- $telemetry := $v.telemetry | default dict }}
{{- $metricsPort := regexFind "[0-9]+$" $settings.metricsAddress -}}
apiVersion: apps/v1
kind: DaemonSet
{{ include "portolan.workload" (list . "portolan-registrar") }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: {{ toJson $v.registrar.maxUnavailable }}}
  template:
    metadata:
      {{- include "portolan.podMetadata" (dict "root" . "name" "portolan-registrar" "metricsPort" $metricsPort
        "settings" (keys $settings | sortAlpha)) | nindent 6 }}
    spec:
      serviceAccountName: portolan-registrar
      {{- include "portolan.pullSecrets" . }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 30
      {{- include "portolan.everyNode" . | nindent 6 }}
      containers:
      - name: registrar
        {{- include "portolan.image" . | nindent 8 }}
        command: [/usr/local/bin/registrar, run]
        args:
        - --registry=kubernetes
        - --node-name=$(NODE_NAME)
        - --namespace=$(POD_NAMESPACE)
        - --daemonset=$(POD_NAMESPACE)/portolan-registrar
        - --mesh-domain=$(MESH_DOMAIN)
        - --flat-namespaces=$(FLAT_NAMESPACES)
        - --vip-range=$(VIP_RANGE)
        - --vip-range6=$(VIP_RANGE6)
        - --bypass-namespaces=$(BYPASS_NAMESPACES)
        - --services-port=$(SERVICES_PORT)
        - --shares=$(SHARES)
        - --svid-lifetime=$(SVID_LIFETIME)
        - --dns-upstream=$(DNS_UPSTREAM)
        - --cri-socket=$(CRI_SOCKET)
        - --cni-conf-dir=$(CNI_CONF_DIR)
        - --cni-bin-dir=$(CNI_BIN_DIR)
        - --metrics-address=$(METRICS_ADDRESS)
        - --outside-calls=$(OUTSIDE_CALLS)
        - --outside-host-label=$(OUTSIDE_HOST_LABEL)
        - --log-level=$(LOG_LEVEL)
        {{- with $telemetry.endpoint }}
        - {{ print "--telemetry-endpoint=" . | quote }}
        - --telemetry-logs={{ $telemetry.logs | default "off" }}
        - --telemetry-spans={{ $telemetry.spans | default false }}
        {{- end }}
        {{- if $v.spire.enabled }}
        - --identity=spire
        - {{ print "--spire-admin-socket=" $v.spire.adminSocket | quote }}
        {{- end }}
        {{- if $v.federation.enabled }}
        - --federation-peers
        - --federation-ingress=$(INGRESS)
        - --federation-roots=/etc/portolan/peer-roots
        {{- end }}
        {{- if $v.allowDisruptiveChange }}
        - --allow-disruptive-change
        {{- end }}
        {{- range $v.registrar.extraArgs }}
        - {{ quote . }}
        {{- end }}
        env:
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        {{- include "portolan.settingsEnv" (list "meshDomain" "flatNamespaces" "vipRange" "vipRange6" "bypassNamespaces" "servicesPort"
          "shares" "svidLifetime" "dnsUpstream" "criSocket" "cniConfDir" "cniBinDir" "metricsAddress" "outsideCalls"
          "outsideHostLabel" "logLevel") | indent 8 }}
        {{- if $v.federation.enabled }}
        {{- include "portolan.settingsEnv" (list "ingress") | indent 8 }}
        {{- end }}
        {{- with $metricsPort }}
        ports:
        - {name: metrics, containerPort: {{ atoi . }}}
        {{- end }}
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 15070, path: /healthz}
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {host: 127.0.0.1, port: 15070, path: /readyz}
          periodSeconds: 2
          timeoutSeconds: 5
        {{- $resources := $v.registrar.resources | default dict | deepCopy }}
        {{- /* The default request could exceed a limit. Kubernetes then uses the limit as the request. */}}
        {{- if not ($resources.limits).memory }}
        {{- $_ := merge $resources (dict "requests" (dict "memory" (ternary "256Mi" "192Mi" $v.federation.enabled))) }}
        {{- end }}
        resources: {{ toJson $resources }}
        securityContext:
          privileged: true
        volumeMounts:
        - {name: run, mountPath: /run/portolan, mountPropagation: Bidirectional}
        - {name: netns, mountPath: {{ quote $settings.runtimeNetnsDir }}, mountPropagation: HostToContainer}
        - {name: var-run-netns, mountPath: /var/run/netns/, mountPropagation: HostToContainer}
        - {name: cri, mountPath: {{ quote $settings.criSocketDir }}, mountPropagation: HostToContainer}
        - {name: state, mountPath: /var/lib/portolan}
        - {name: cni-conf, mountPath: {{ quote $settings.cniConfDir }}}
        - {name: cni-bin, mountPath: {{ quote $settings.cniBinDir }}}
        {{- if $v.spire.enabled }}
        - {name: spire-admin, mountPath: {{ dir $v.spire.adminSocket | quote }}, readOnly: true}
        {{- end }}
        {{- if $v.federation.enabled }}
        - {name: peer-roots, mountPath: /etc/portolan/peer-roots}
        {{- end }}
        {{- if $telemetry.caConfigMap }}
        - {name: telemetry-ca, mountPath: /etc/ssl/certs, readOnly: true}
        {{- end }}
      volumes:
      - {name: run, hostPath: {path: /run/portolan, type: DirectoryOrCreate}}
      - {name: netns, hostPath: {path: {{ quote $settings.runtimeNetnsDir }}, type: DirectoryOrCreate}}
      - {name: var-run-netns, hostPath: {path: {{ quote $settings.runtimeNetnsDir }}, type: DirectoryOrCreate}}
      - {name: cri, hostPath: {path: {{ quote $settings.criSocketDir }}}}
      - {name: state, hostPath: {path: /var/lib/portolan, type: DirectoryOrCreate}}
      - {name: cni-conf, hostPath: {path: {{ quote $settings.cniConfDir }}, type: DirectoryOrCreate}}
      - {name: cni-bin, hostPath: {path: {{ quote $settings.cniBinDir }}, type: DirectoryOrCreate}}
      {{- if $v.spire.enabled }}
      - {name: spire-admin, hostPath: {path: {{ dir $v.spire.adminSocket | quote }}, type: DirectoryOrCreate}}
      {{- end }}
      {{- if $v.federation.enabled }}
      {{- include "portolan.peerRoots" . | nindent 6 }}
      {{- end }}
      {{- with $telemetry.caConfigMap }}
      {{- /* A missing ConfigMap must not keep the registrar from starting. */}}
      - {name: telemetry-ca, configMap: {name: {{ quote . }}, optional: true}}
      {{- end }}
