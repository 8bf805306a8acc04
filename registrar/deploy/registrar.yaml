# Configures the mesh for the pods of its node and keeps the plugin in the CNI chain. You can restart it at any time,
# because it holds no connections.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: portolan-registrar
  labels: {app.kubernetes.io/name: portolan-registrar, app.kubernetes.io/part-of: portolan}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: portolan-registrar}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 1}
  template:
    metadata:
      labels: {app.kubernetes.io/name: portolan-registrar, app.kubernetes.io/part-of: portolan}
      # By convention, a Prometheus without the operator scrapes pods with these annotations.
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "15073", prometheus.io/path: /metrics}
    spec:
      serviceAccountName: portolan-registrar
      hostNetwork: true # it must start while the plugin cannot add pods
      # Gives this pod the cluster's resolver, to which the mesh DNS forwards queries for
      # names outside the mesh.
      dnsPolicy: ClusterFirstWithHostNet
      priorityClassName: system-node-critical
      terminationGracePeriodSeconds: 30
      nodeSelector: {kubernetes.io/os: linux}
      # AWS Fargate nodes and virtual nodes cannot run this pod. A pod that stays Pending there would block every
      # rollout.
      affinity:
        nodeAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            nodeSelectorTerms:
            - matchExpressions:
              - {key: eks.amazonaws.com/compute-type, operator: NotIn, values: [fargate]}
              - {key: type, operator: NotIn, values: [virtual-kubelet]}
      tolerations:
      - {operator: Exists}
      containers:
      - name: registrar
        image: portolan/registrar
        imagePullPolicy: IfNotPresent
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
        env:
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: MESH_DOMAIN, valueFrom: {configMapKeyRef: {name: portolan, key: meshDomain}}}
        - {name: FLAT_NAMESPACES, valueFrom: {configMapKeyRef: {name: portolan, key: flatNamespaces}}}
        - {name: VIP_RANGE, valueFrom: {configMapKeyRef: {name: portolan, key: vipRange}}}
        - {name: VIP_RANGE6, valueFrom: {configMapKeyRef: {name: portolan, key: vipRange6}}}
        - {name: BYPASS_NAMESPACES, valueFrom: {configMapKeyRef: {name: portolan, key: bypassNamespaces}}}
        - {name: SERVICES_PORT, valueFrom: {configMapKeyRef: {name: portolan, key: servicesPort}}}
        - {name: SHARES, valueFrom: {configMapKeyRef: {name: portolan, key: shares}}}
        - {name: SVID_LIFETIME, valueFrom: {configMapKeyRef: {name: portolan, key: svidLifetime}}}
        - {name: DNS_UPSTREAM, valueFrom: {configMapKeyRef: {name: portolan, key: dnsUpstream}}}
        - {name: CRI_SOCKET, valueFrom: {configMapKeyRef: {name: portolan, key: criSocket}}}
        - {name: CNI_CONF_DIR, valueFrom: {configMapKeyRef: {name: portolan, key: cniConfDir}}}
        - {name: CNI_BIN_DIR, valueFrom: {configMapKeyRef: {name: portolan, key: cniBinDir}}}
        - {name: METRICS_ADDRESS, valueFrom: {configMapKeyRef: {name: portolan, key: metricsAddress}}}
        - {name: OUTSIDE_CALLS, valueFrom: {configMapKeyRef: {name: portolan, key: outsideCalls}}}
        - {name: OUTSIDE_HOST_LABEL, valueFrom: {configMapKeyRef: {name: portolan, key: outsideHostLabel}}}
        - {name: LOG_LEVEL, valueFrom: {configMapKeyRef: {name: portolan, key: logLevel}}}
        # Serves the metrics of all mesh processes on the node.
        ports:
        - {name: metrics, containerPort: 15073}
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 15070, path: /healthz}
          # A slow process is not restarted, because that would add load to a node that is short of CPU.
          timeoutSeconds: 10
          failureThreshold: 6
        readinessProbe:
          httpGet: {host: 127.0.0.1, port: 15070, path: /readyz}
          periodSeconds: 2
          timeoutSeconds: 5
        resources:
          # Memory grows with the cluster's endpoints. docs/reference/scale.md says when to raise the request.
          requests: {cpu: 100m, memory: 192Mi}
        securityContext:
          # It enters pods' network namespaces and removes the plugin's pins on the node,
          # which needs a Bidirectional mount. SELinux does not confine privileged containers.
          privileged: true
        # The `folders` component replaces the container runtime's paths.
        volumeMounts:
        - {name: run, mountPath: /run/portolan, mountPropagation: Bidirectional}
        # Runtimes use either path for network namespaces. Kubernetes compares mount paths as strings, so the trailing
        # slash keeps the two mounts distinct if runtimeNetnsDir is /var/run/netns.
        - {name: netns, mountPath: /run/netns, mountPropagation: HostToContainer}
        - {name: var-run-netns, mountPath: /var/run/netns/, mountPropagation: HostToContainer}
        # Without propagation, the container would keep copies of other containers' mounts, including pins.
        - {name: cri, mountPath: /run/containerd, mountPropagation: HostToContainer}
        - {name: state, mountPath: /var/lib/portolan}
        - {name: cni-conf, mountPath: /etc/cni/net.d}
        - {name: cni-bin, mountPath: /opt/cni/bin}
      volumes:
      - {name: run, hostPath: {path: /run/portolan, type: DirectoryOrCreate}}
      - {name: netns, hostPath: {path: /run/netns, type: DirectoryOrCreate}}
      - {name: var-run-netns, hostPath: {path: /run/netns, type: DirectoryOrCreate}}
      - {name: cri, hostPath: {path: /run/containerd}}
      - {name: state, hostPath: {path: /var/lib/portolan, type: DirectoryOrCreate}}
      - {name: cni-conf, hostPath: {path: /etc/cni/net.d, type: DirectoryOrCreate}}
      - {name: cni-bin, hostPath: {path: /opt/cni/bin, type: DirectoryOrCreate}}
