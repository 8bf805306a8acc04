# Taints new nodes, and removes the ServiceEndpoints of failed nodes. Two replicas run, because one may be on the failed node.
# Both are active. The replica that holds the Lease also writes the status of routes.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: portolan-controller
  labels: {app.kubernetes.io/name: portolan-controller, app.kubernetes.io/part-of: portolan}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: portolan-controller}
  template:
    metadata:
      labels: {app.kubernetes.io/name: portolan-controller, app.kubernetes.io/part-of: portolan}
    spec:
      serviceAccountName: portolan-controller
      priorityClassName: system-cluster-critical
      # It exits only when the temporary taints of new nodes are gone, because no other replica may be left to remove them.
      terminationGracePeriodSeconds: 125
      nodeSelector: {kubernetes.io/os: linux}
      tolerations:
      # All nodes may be new, and have one of these taints.
      - {key: portolan.aether.io/not-ready, operator: Exists}
      - {key: startup-taint.cluster-autoscaler.kubernetes.io/portolan, operator: Exists}
      - {key: readiness.k8s.io/portolan, operator: Exists}
      - {key: node-role.kubernetes.io/control-plane, operator: Exists}
      # After a drain, both replicas may be on one node. If that node fails, replacements start after ten seconds
      # instead of five minutes. The node's endpoints remain until then.
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app.kubernetes.io/name: portolan-controller}
      containers:
      - name: controller
        image: portolan/registrar
        imagePullPolicy: IfNotPresent
        command: [/usr/local/bin/registrar, controller]
        args:
        - --namespace=$(POD_NAMESPACE)
        - --http-address=:15074
        - --shares=$(SHARES)
        - --log-level=$(LOG_LEVEL)
        env:
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: SHARES, valueFrom: {configMapKeyRef: {name: portolan, key: shares}}}
        - {name: LOG_LEVEL, valueFrom: {configMapKeyRef: {name: portolan, key: logLevel}}}
        # It fails while the API server cannot be used, for example because of a default deny. `check` reports that.
        readinessProbe:
          httpGet: {port: 15074, path: /readyz}
          periodSeconds: 5
          timeoutSeconds: 5
          failureThreshold: 6
        resources:
          requests: {cpu: 10m, memory: 64Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          runAsNonRoot: true
          runAsUser: 65534
          capabilities: {drop: [ALL]}
