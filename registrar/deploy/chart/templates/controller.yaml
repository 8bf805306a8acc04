{{- /* registrar/deploy/controller.yaml explains the fields, and TestChartEqualsKustomize compares the two. */}}
{{- $v := .Values -}}
apiVersion: apps/v1
kind: Deployment
{{ include "portolan.workload" (list . "portolan-controller") }}
  replicas: {{ int $v.controller.replicas }}
  template:
    metadata:
      {{- include "portolan.podMetadata" (dict "root" . "name" "portolan-controller" "settings" (list "shares" "logLevel")) | nindent 6 }}
    spec:
      serviceAccountName: portolan-controller
      {{- include "portolan.pullSecrets" . }}
      priorityClassName: system-cluster-critical
      terminationGracePeriodSeconds: 125
      {{- include "portolan.earlyPlacement" (list $v.controller "portolan-controller") | nindent 6 }}
      containers:
      - name: controller
        {{- include "portolan.image" . | nindent 8 }}
        command: [/usr/local/bin/registrar, controller]
        args: {{ concat (list "--namespace=$(POD_NAMESPACE)" "--http-address=:15074" "--shares=$(SHARES)" "--log-level=$(LOG_LEVEL)") ($v.controller.extraArgs | default list) | toJson }}
        env:
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        {{- include "portolan.settingsEnv" (list "shares" "logLevel") | indent 8 }}
        readinessProbe:
          httpGet: {port: 15074, path: /readyz}
          periodSeconds: 5
          timeoutSeconds: 5
          failureThreshold: 6
        resources: {{ toJson $v.controller.resources }}
        {{- include "portolan.unprivileged" (eq $v.platform "openshift") | nindent 8 }}
