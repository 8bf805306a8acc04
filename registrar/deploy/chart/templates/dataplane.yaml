{{- /* registrar/deploy/dataplane.yaml explains the fields, and TestChartEqualsKustomize compares the two. */}}
{{- $v := .Values }}
{{- $netns := quote $v.runtimeNetnsDir -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: portolan-dataplane
  namespace: {{ .Release.Namespace | quote }}
---
apiVersion: apps/v1
kind: DaemonSet
{{ include "portolan.workload" (list . "portolan-dataplane") }}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: {{ toJson $v.dataplane.maxSurge }}, maxUnavailable: 0}
  template:
    metadata:
      {{- /* Envoy and the DNS server get the domain from the registrar. A change that it refuses must not close their connections. */}}
      {{- include "portolan.podMetadata" (dict "root" . "name" "portolan-dataplane" "settings" (list "accessLog" "logLevel")) | nindent 6 }}
    spec:
      serviceAccountName: portolan-dataplane
      {{- include "portolan.pullSecrets" . }}
      automountServiceAccountToken: false
      hostNetwork: true
      shareProcessNamespace: true
      dnsPolicy: Default
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: {{ int $v.dataplane.terminationGracePeriodSeconds }}
      securityContext: {seLinuxOptions: {type: spc_t}}
      {{- include "portolan.everyNode" . | nindent 6 }}
      initContainers:
      - name: bootstrap
        {{- include "portolan.image" . | nindent 8 }}
        command: [/usr/local/bin/registrar, bootstrap]
        args:
        - --node-name=$(NODE_NAME)
        - --mesh-domain=$(MESH_DOMAIN)
        - --access-log=$(ACCESS_LOG)
        - --admin-path=/run/portolan/envoy/$(POD_NAME).sock
        - --output=/etc/envoy-portolan/envoy.yaml
        {{- with $v.envoy.maxHeap }}
        - --max-heap={{ . }}
        {{- end }}
        {{- with int $v.envoy.maxFiles }}
        - --max-files={{ . }}
        {{- end }}
        env:
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        {{- include "portolan.settingsEnv" (list "meshDomain" "accessLog") | indent 8 }}
        - {name: ENVOY_MEMORY_LIMIT, valueFrom: {resourceFieldRef: {containerName: envoy, resource: limits.memory}}}
        volumeMounts:
        - {name: bootstrap, mountPath: /etc/envoy-portolan}
        - {name: run, mountPath: /run/portolan}
      containers:
      - name: dns
        {{- include "portolan.image" . | nindent 8 }}
        command: [/usr/local/bin/registrar, dns]
        args: {{ concat (list "--log-level=$(LOG_LEVEL)" "--follow-envoy" "--hold-file=/etc/envoy-portolan/hold") ($v.dns.extraArgs | default list) | toJson }}
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: ENVOY_ADMIN_PATH, value: /run/portolan/envoy/$(POD_NAME).sock}
        {{- include "portolan.settingsEnv" (list "logLevel") | indent 8 }}
        startupProbe:
          exec: {command: [/usr/local/bin/registrar, envoy, ready]}
          periodSeconds: 1
          timeoutSeconds: 5
          failureThreshold: 1000000
        lifecycle:
          preStop:
            exec: {command: [/usr/local/bin/registrar, envoy, drain, --dns-socket=/run/portolan/dns/dns.sock, --hold-file=/etc/envoy-portolan/hold,
              --limit={{ int $v.dataplane.terminationGracePeriodSeconds }}s{{ with $v.dataplane.idleTime }}, --idle-time={{ . }}{{ end }}]}
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 15071, path: /healthz}
          timeoutSeconds: 10
          failureThreshold: 6
          terminationGracePeriodSeconds: 10
        resources: {{ toJson $v.dns.resources }}
        securityContext:
          runAsUser: 0
          capabilities: {drop: [ALL], add: [SYS_ADMIN, NET_ADMIN, NET_RAW, NET_BIND_SERVICE, DAC_OVERRIDE]}
        volumeMounts:
        - {name: bootstrap, mountPath: /etc/envoy-portolan}
        - {name: run, mountPath: /run/portolan, mountPropagation: HostToContainer}
        - {name: netns, mountPath: {{ $netns }}, mountPropagation: HostToContainer}
        - {name: var-run-netns, mountPath: /var/run/netns/, mountPropagation: HostToContainer}
        - {name: state, mountPath: /var/lib/portolan}
      - name: envoy
        image: {{ include "portolan.imageReference" $v.envoy.image }}
        command: [/usr/local/bin/envoy]
        args: {{ concat (list "-c" "/etc/envoy-portolan/envoy.yaml" "--disable-hot-restart" "--drain-time-s" (int $v.envoy.drainTimeSeconds | toString)
          "--drain-strategy" "immediate" "--ignore-unknown-dynamic-fields" "--log-level" $v.envoy.logLevel) ($v.envoy.extraArgs | default list) | toJson }}
        lifecycle:
          preStop:
            exec: {command: [/etc/envoy-portolan/hold]}
        resources: {{ toJson $v.envoy.resources }}
        securityContext:
          runAsUser: 0
          capabilities: {drop: [ALL], add: [SYS_ADMIN, NET_ADMIN, NET_BIND_SERVICE, DAC_OVERRIDE]}
        volumeMounts:
        - {name: bootstrap, mountPath: /etc/envoy-portolan, readOnly: true}
        - {name: run, mountPath: /run/portolan, mountPropagation: HostToContainer}
        - {name: netns, mountPath: {{ $netns }}, mountPropagation: HostToContainer}
        - {name: var-run-netns, mountPath: /var/run/netns/, mountPropagation: HostToContainer}
      volumes:
      - {name: bootstrap, emptyDir: {medium: Memory}}
      - {name: run, hostPath: {path: /run/portolan, type: DirectoryOrCreate}}
      - {name: netns, hostPath: {path: {{ $netns }}, type: DirectoryOrCreate}}
      - {name: var-run-netns, hostPath: {path: {{ $netns }}, type: DirectoryOrCreate}}
      - {name: state, hostPath: {path: /var/lib/portolan, type: DirectoryOrCreate}}
