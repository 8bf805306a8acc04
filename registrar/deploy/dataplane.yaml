# Holds all connections and the DNS sockets of its node's pods. During a rollout, the new pod starts next to the old
# pod, which keeps its connections until they close.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: portolan-dataplane
  namespace: portolan-system
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: portolan-dataplane
  labels: {app.kubernetes.io/name: portolan-dataplane, app.kubernetes.io/part-of: portolan}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: portolan-dataplane}
  updateStrategy:
    type: RollingUpdate
    rollingUpdate: {maxSurge: 1, maxUnavailable: 0}
  template:
    metadata:
      labels: {app.kubernetes.io/name: portolan-dataplane, app.kubernetes.io/part-of: portolan}
    spec:
      serviceAccountName: portolan-dataplane
      automountServiceAccountToken: false
      hostNetwork: true
      # The dns container kills this pod's Envoy if it hangs.
      shareProcessNamespace: true
      dnsPolicy: Default
      priorityClassName: system-node-critical
      # The deadline for the connections of a replaced pod: a year. Change it together with the --limit of the preStop hook,
      # which closes them gradually before then.
      terminationGracePeriodSeconds: 31536000
      # Without this type, enforcing SELinux denies unprivileged containers access to the host directories and sockets
      # below, and to other pods' network namespaces.
      securityContext: {seLinuxOptions: {type: spc_t}}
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
      initContainers:
      - name: bootstrap
        image: portolan/registrar
        imagePullPolicy: IfNotPresent
        command: [/usr/local/bin/registrar, bootstrap]
        args:
        - --node-name=$(NODE_NAME)
        - --mesh-domain=$(MESH_DOMAIN)
        - --access-log=$(ACCESS_LOG)
        - --admin-path=/run/portolan/envoy/$(POD_NAME).sock
        - --output=/etc/envoy-portolan/envoy.yaml
        env:
        - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: MESH_DOMAIN, valueFrom: {configMapKeyRef: {name: portolan, key: meshDomain}}}
        - {name: ACCESS_LOG, valueFrom: {configMapKeyRef: {name: portolan, key: accessLog}}}
        - {name: ENVOY_MEMORY_LIMIT, valueFrom: {resourceFieldRef: {containerName: envoy, resource: limits.memory}}}
        volumeMounts:
        - {name: bootstrap, mountPath: /etc/envoy-portolan}
        - {name: run, mountPath: /run/portolan}
      containers:
      - name: dns
        image: portolan/registrar
        imagePullPolicy: IfNotPresent
        command: [/usr/local/bin/registrar, dns]
        args: [--log-level=$(LOG_LEVEL), --follow-envoy, --hold-file=/etc/envoy-portolan/hold]
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: ENVOY_ADMIN_PATH, value: /run/portolan/envoy/$(POD_NAME).sock}
        - {name: LOG_LEVEL, valueFrom: {configMapKeyRef: {name: portolan, key: logLevel}}}
        # The old pod terminates only after this pod's Envoy serves every pod on the node.
        startupProbe:
          exec: {command: [/usr/local/bin/registrar, envoy, ready]}
          periodSeconds: 1
          timeoutSeconds: 5
          failureThreshold: 1000000 # it may wait for the registrar indefinitely
        lifecycle:
          preStop:
            exec: {command: [/usr/local/bin/registrar, envoy, drain, --dns-socket=/run/portolan/dns/dns.sock, --hold-file=/etc/envoy-portolan/hold,
              --limit=31536000s]}
        # Until the old pod drains, the old mesh DNS responds to this probe.
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 15071, path: /healthz}
          # A slow process is not restarted, because that would add load to a node that is short of CPU.
          timeoutSeconds: 10
          failureThreshold: 6
          # Otherwise the kubelet would wait for a hung process for the pod's whole grace period.
          terminationGracePeriodSeconds: 10
        resources:
          # Memory does not grow with the number of endpoints (make bench-kubernetes ROWS=many).
          requests: {cpu: 20m, memory: 64Mi}
        securityContext:
          runAsUser: 0
          # NET_RAW passes a nameserver's ICMP errors on to the pod that has asked it.
          capabilities: {drop: [ALL], add: [SYS_ADMIN, NET_ADMIN, NET_RAW, NET_BIND_SERVICE, DAC_OVERRIDE]}
        volumeMounts:
        - {name: bootstrap, mountPath: /etc/envoy-portolan}
        - {name: run, mountPath: /run/portolan, mountPropagation: HostToContainer}
        - {name: netns, mountPath: /run/netns, mountPropagation: HostToContainer}
        - {name: var-run-netns, mountPath: /var/run/netns/, mountPropagation: HostToContainer}
        - {name: state, mountPath: /var/lib/portolan}
      - name: envoy
        image: envoyproxy/envoy:v1.40.0
        command: [/usr/local/bin/envoy]
        # Hot restart binds a socket in the node's network namespace. If another Envoy, such as Cilium's, has already
        # bound it, this Envoy exits at startup. Checking every listener for unknown fields would delay new pods, so
        # our tests do that check instead.
        args: [-c, /etc/envoy-portolan/envoy.yaml, --disable-hot-restart, --drain-time-s, "30", --drain-strategy, immediate, --ignore-unknown-dynamic-fields, --log-level, warning]
        # Envoy stops after the dns container has exited. As a sidecar, it could outlive a restart of the container runtime by the
        # whole grace period.
        lifecycle:
          preStop:
            exec: {command: [/etc/envoy-portolan/hold]}
        resources:
          # Memory grows with the node's pods and the ports that they call (docs/reference/scale.md), and CPU time with the traffic
          # (docs/reference/capacity.md). On busy nodes, request as much CPU as Envoy uses, because under
          # contention the kernel divides CPU in proportion to requests.
          requests: {cpu: 100m, memory: 128Mi}
          # Sets the number of workers: Envoy starts one for each core of this limit, and at
          # most one for each core of the node. Each worker has sockets in every pod.
          limits: {cpu: "4"}
        securityContext:
          runAsUser: 0
          # SYS_ADMIN opens sockets in the network namespaces of pods.
          capabilities: {drop: [ALL], add: [SYS_ADMIN, NET_ADMIN, NET_BIND_SERVICE, DAC_OVERRIDE]}
        volumeMounts:
        - {name: bootstrap, mountPath: /etc/envoy-portolan, readOnly: true}
        - {name: run, mountPath: /run/portolan, mountPropagation: HostToContainer}
        - {name: netns, mountPath: /run/netns, mountPropagation: HostToContainer}
        - {name: var-run-netns, mountPath: /var/run/netns/, mountPropagation: HostToContainer}
      volumes:
      # Envoy's container runs its module and its hook from this volume. A volume on disk would inherit noexec from the kubelet's directory.
      - {name: bootstrap, emptyDir: {medium: Memory}}
      - {name: run, hostPath: {path: /run/portolan, type: DirectoryOrCreate}}
      - {name: netns, hostPath: {path: /run/netns, type: DirectoryOrCreate}}
      - {name: var-run-netns, hostPath: {path: /run/netns, type: DirectoryOrCreate}}
      - {name: state, hostPath: {path: /var/lib/portolan, type: DirectoryOrCreate}}
