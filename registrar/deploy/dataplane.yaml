# Holds all connections and the DNS sockets of its node's pods. A new pod of it starts beside
# the old one, which keeps its connections until they end.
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
      dnsPolicy: Default
      priorityClassName: system-node-critical
      # When a pod of this DaemonSet is replaced, connections that are still open after this
      # time are closed.
      terminationGracePeriodSeconds: 600
      # An enforcing SELinux denies unprivileged containers the node's folders and sockets
      # below, and the network namespaces of other pods.
      securityContext: {seLinuxOptions: {type: spc_t}}
      nodeSelector: {kubernetes.io/os: linux}
      # The nodes of AWS Fargate and virtual nodes allow no such pod. One that waits there would
      # stop every rollout.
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
        # Not a flag, so that the images of earlier releases still start with this manifest.
        - {name: ENVOY_MEMORY_LIMIT, valueFrom: {resourceFieldRef: {containerName: envoy, resource: limits.memory}}}
        volumeMounts:
        - {name: bootstrap, mountPath: /etc/envoy-portolan}
        - {name: run, mountPath: /run/portolan}
      # A sidecar: Kubernetes stops it after the container dns has ended.
      - name: envoy
        restartPolicy: Always
        image: envoyproxy/envoy:v1.40.0
        command: [/usr/local/bin/envoy]
        # Hot restart binds a socket in the node's network namespace. If another Envoy there,
        # such as Cilium's, has bound it already, this one exits at its start. Envoy looks for
        # unknown fields in every listener, and a new pod waits for that: our tests do it instead.
        args: [-c, /etc/envoy-portolan/envoy.yaml, --disable-hot-restart, --drain-time-s, "30", --drain-strategy, immediate, --ignore-unknown-dynamic-fields, --log-level, warning]
        resources:
          # make bench-kubernetes: 70 MB; make bench: 127 MB with 1,000 clusters of 10
          # endpoints each. Processor time depends on the traffic, 0.2-0.3 ms per request;
          # on busy nodes, request as much as it uses: the kernel shares by requests.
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
      containers:
      - name: dns
        image: portolan/registrar
        imagePullPolicy: IfNotPresent
        command: [/usr/local/bin/registrar, dns]
        args: [--log-level=$(LOG_LEVEL)]
        env:
        - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
        - {name: ENVOY_ADMIN_PATH, value: /run/portolan/envoy/$(POD_NAME).sock}
        - {name: LOG_LEVEL, valueFrom: {configMapKeyRef: {name: portolan, key: logLevel}}}
        # The old pod ends only when this pod's Envoy serves every pod of the node.
        startupProbe:
          exec: {command: [/usr/local/bin/registrar, envoy, ready]}
          periodSeconds: 1
          timeoutSeconds: 5
          failureThreshold: 1000000 # it may wait for the registrar as long as it likes
        lifecycle:
          preStop:
            exec: {command: [/usr/local/bin/registrar, envoy, drain]}
        # Until the old pod has ended, its mesh DNS answers here.
        livenessProbe:
          httpGet: {host: 127.0.0.1, port: 15071, path: /healthz}
        resources:
          # make bench-kubernetes: 47 MB, however many endpoints there are.
          requests: {cpu: 20m, memory: 64Mi}
        securityContext:
          runAsUser: 0
          capabilities: {drop: [ALL], add: [SYS_ADMIN, NET_ADMIN, NET_BIND_SERVICE, DAC_OVERRIDE]}
        volumeMounts:
        - {name: run, mountPath: /run/portolan, mountPropagation: HostToContainer}
        - {name: netns, mountPath: /run/netns, mountPropagation: HostToContainer}
        - {name: var-run-netns, mountPath: /var/run/netns/, mountPropagation: HostToContainer}
        - {name: state, mountPath: /var/lib/portolan}
      volumes:
      - {name: bootstrap, emptyDir: {}}
      - {name: run, hostPath: {path: /run/portolan, type: DirectoryOrCreate}}
      - {name: netns, hostPath: {path: /run/netns, type: DirectoryOrCreate}}
      - {name: var-run-netns, hostPath: {path: /run/netns, type: DirectoryOrCreate}}
      - {name: state, hostPath: {path: /var/lib/portolan, type: DirectoryOrCreate}}
