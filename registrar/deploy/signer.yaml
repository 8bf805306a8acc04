# Signs pod certificates. Of the two replicas, the one that holds the Lease signs. While no replica runs, existing pods
# work until their certificates expire, and pods with new service accounts wait.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: portolan-signer
  labels: {app.kubernetes.io/name: portolan-signer, app.kubernetes.io/part-of: portolan}
spec:
  replicas: 2
  # On full nodes, a third pod with this priority would preempt an application's pod.
  strategy:
    rollingUpdate: {maxSurge: 0, maxUnavailable: 1}
  selector:
    matchLabels: {app.kubernetes.io/name: portolan-signer}
  template:
    metadata:
      labels: {app.kubernetes.io/name: portolan-signer, app.kubernetes.io/part-of: portolan}
    spec:
      serviceAccountName: portolan-signer
      # Uses the host network, because the signer must start while the plugin cannot add pods.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-cluster-critical
      nodeSelector: {kubernetes.io/os: linux}
      tolerations:
      # New nodes may have one of these taints until the registrar is ready, which requires a signer.
      - {key: portolan.aether.io/not-ready, operator: Exists}
      - {key: startup-taint.cluster-autoscaler.kubernetes.io/portolan, operator: Exists}
      - {key: readiness.k8s.io/portolan, operator: Exists}
      - {key: node-role.kubernetes.io/control-plane, operator: Exists}
      # After a drain, both replicas may be on one node. If that node fails, replacements start after ten seconds
      # instead of five minutes.
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
      # Both replicas may run on one node if there is no other node. A hard rule would deadlock every rollout there,
      # because the new pod would wait for the old pod to terminate, and the old pod for the new pod to start.
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app.kubernetes.io/name: portolan-signer}
      containers:
      - name: signer
        image: portolan/registrar
        imagePullPolicy: IfNotPresent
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
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: MESH_DOMAIN, valueFrom: {configMapKeyRef: {name: portolan, key: meshDomain}}}
        - {name: VIP_RANGE, valueFrom: {configMapKeyRef: {name: portolan, key: vipRange}}}
        - {name: VIP_RANGE6, valueFrom: {configMapKeyRef: {name: portolan, key: vipRange6}}}
        - {name: BYPASS_NAMESPACES, valueFrom: {configMapKeyRef: {name: portolan, key: bypassNamespaces}}}
        - {name: SVID_LIFETIME, valueFrom: {configMapKeyRef: {name: portolan, key: svidLifetime}}}
        - {name: LOG_LEVEL, valueFrom: {configMapKeyRef: {name: portolan, key: logLevel}}}
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 15072, path: /healthz}
          # A slow process is not restarted, because that would add load to a node that is short of CPU.
          timeoutSeconds: 10
          failureThreshold: 6
        resources:
          # Memory does not grow with the number of endpoints (make bench-kubernetes ROWS=many).
          requests: {cpu: 10m, memory: 64Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          runAsNonRoot: true
          runAsUser: 65534
          capabilities: {drop: [ALL]}
