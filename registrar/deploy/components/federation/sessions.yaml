# Runs the sessions with other meshes. Of the two replicas, the one that holds the Lease is active. While no replica
# runs, calls between the meshes continue, and changes are delayed.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: portolan-federation
  namespace: portolan-system
  labels: {app.kubernetes.io/name: portolan-federation, app.kubernetes.io/part-of: portolan}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: portolan-federation}
  template:
    metadata:
      labels: {app.kubernetes.io/name: portolan-federation, app.kubernetes.io/part-of: portolan}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "15073", prometheus.io/path: /metrics}
    spec:
      serviceAccountName: portolan-federation
      nodeSelector: {kubernetes.io/os: linux}
      tolerations:
      # After a drain, both replicas may be on one node. If that node fails, replacements start after ten seconds
      # instead of five minutes.
      - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
      - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 10}
      topologySpreadConstraints:
      - maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
        labelSelector:
          matchLabels: {app.kubernetes.io/name: portolan-federation}
      securityContext: {fsGroup: 65534, seccompProfile: {type: RuntimeDefault}}
      containers:
      - name: federation
        image: portolan/registrar
        imagePullPolicy: IfNotPresent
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
        - --federation-nodes=portolan-nodes:15073
        - --federation-roots=/etc/portolan/peer-roots
        # The process creates this subdirectory itself, so that only its user can open it.
        - --state-dir=/var/lib/portolan/federation
        - --http-address=:15073
        - --log-level=$(LOG_LEVEL)
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: MESH_DOMAIN, valueFrom: {configMapKeyRef: {name: portolan, key: meshDomain}}}
        - {name: VIP_RANGE, valueFrom: {configMapKeyRef: {name: portolan, key: vipRange}}}
        - {name: VIP_RANGE6, valueFrom: {configMapKeyRef: {name: portolan, key: vipRange6}}}
        - {name: INGRESS, valueFrom: {configMapKeyRef: {name: portolan, key: ingress}}}
        - {name: SESSION_NAMES, valueFrom: {configMapKeyRef: {name: portolan, key: sessionNames}}}
        - {name: LOG_LEVEL, valueFrom: {configMapKeyRef: {name: portolan, key: logLevel}}}
        ports:
        - {name: sessions, containerPort: 15444}
        - {name: metrics, containerPort: 15073}
        livenessProbe:
          httpGet: {port: 15073, path: /healthz}
          # A slow process is not restarted, because that would add load to a node that is short of CPU.
          timeoutSeconds: 10
          failureThreshold: 6
        resources:
          # This covers 1,000 services of other meshes (docs/reference/performance.md).
          requests: {cpu: 10m, memory: 128Mi}
        securityContext:
          allowPrivilegeEscalation: false
          readOnlyRootFilesystem: true
          runAsNonRoot: true
          runAsUser: 65534
          capabilities: {drop: [ALL]}
        volumeMounts:
        - {name: state, mountPath: /var/lib/portolan}
        - {name: peer-roots, mountPath: /etc/portolan/peer-roots}
      volumes:
      # In memory, because it holds a private key and everything else can be fetched again.
      - {name: state, emptyDir: {medium: Memory, sizeLimit: 256Mi}}
      # The root certificates that FederationPeers refer to by name. Because they are mounted, the account needs no
      # permission to read Secrets.
      - name: peer-roots
        projected:
          sources:
          - configMap: {name: portolan-peer-roots, optional: true}
          - secret: {name: portolan-peer-roots, optional: true}
---
# Resolves to the nodes whose data plane is ready. Before the federation process offers a new port, it asks the
# registrars on these nodes whether the port is open.
apiVersion: v1
kind: Service
metadata:
  name: portolan-nodes
  namespace: portolan-system
  labels: {app.kubernetes.io/part-of: portolan}
spec:
  clusterIP: None
  selector: {app.kubernetes.io/name: portolan-dataplane}
---
# Other meshes may open sessions from any address. Any client in the cluster can read the metrics, as it can read the
# nodes' metrics.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: portolan-federation
  namespace: portolan-system
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: portolan-federation}
  policyTypes: [Ingress]
  ingress:
  - ports: [{protocol: TCP, port: 15444}, {protocol: TCP, port: 15073}]
