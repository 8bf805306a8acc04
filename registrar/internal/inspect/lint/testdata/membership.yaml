kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  template: {spec: {containers: [{name: app}]}} # error: Deployment api and Deployment web share the ServiceAccount default
---
kind: Pod
metadata:
  name: web-5d4-x
  namespace: shop
  labels: {pod-template-hash: 5d4}
  ownerReferences: [{kind: ReplicaSet, name: web-5d4, controller: true}]
---
kind: Deployment
metadata: {name: api, namespace: shop}
spec:
  template: {spec: {containers: [{ports: [{containerPort: 3000.0}]}]}} # error: share the ServiceAccount | warning: advertises port 8080, which is not a containerPort, and does not advertise the containerPort 3000
---
kind: Deployment
metadata: {name: canary, namespace: shop}
spec: {template: {metadata: {annotations: {endpoint.aether.io/service: default}}}}
---
kind: Job
metadata: {name: client, namespace: shop}
spec: {template: {metadata: {annotations: {endpoint.aether.io/ports: none}}}}
---
kind: DaemonSet
metadata: {name: opted-out, namespace: shop}
spec: {template: {metadata: {labels: {aether.io/managed: "false"}}}}
---
kind: StatefulSet
metadata: {name: dotted, namespace: shop}
spec:
  template: {spec: {serviceAccountName: a.b}} # error: the pod's ServiceAccount "a.b" cannot name its service
---
kind: Namespace
metadata: {name: shop, labels: {aether.io/managed: "true"}}
---
kind: Deployment
metadata: {name: firewalled, namespace: shop}
spec:
  template: {spec: {initContainers: [{name: rules, securityContext: {capabilities: {add: [NET_ADMIN]}}}]}} # warning: its container "rules" is privileged
---
kind: Namespace
metadata: {name: plain}
---
kind: Pod
metadata:
  name: unprotected
  namespace: plain
  annotations: {inbound.aether.io/strict: "true"} # error: the pod does not opt in to the mesh
---
kind: Pod
metadata:
  name: labeled-strict
  namespace: plain
  labels: {inbound.aether.io/strict: "true"} # error: the pod does not opt in to the mesh
---
kind: Pod
metadata:
  name: maybe-unprotected
  annotations: {inbound.aether.io/strict: "true"} # warning: unless its Namespace, which is not among the manifests
---
kind: Pod
metadata:
  name: no-ports
  namespace: plain
  annotations: {endpoint.aether.io/service: a} # warning: add endpoint.aether.io/ports
---
kind: Pod
metadata:
  name: host
  annotations: {endpoint.aether.io/ports: "80"} # warning: the pod uses the node's network
spec: {hostNetwork: yes}
---
kind: Pod
metadata:
  name: system
  namespace: kube-system
  annotations: {endpoint.aether.io/ports: "80"} # warning: namespace kube-system is bypassed
---
kind: Pod
metadata:
  name: reserved
  labels: {aether.io/services: "true"} # error: it serves port 15009, which the mesh reserves: the pod cannot start
spec: {containers: [{ports: [{containerPort: 15009}]}]}
---
{kind: Pod, metadata: {name: a, annotations: {endpoint.aether.io/port: "80"}}} # warning: if they are applied to the same namespace, Pod a and Pod b share
---
{kind: Pod, metadata: {name: b, annotations: {endpoint.aether.io/port: "80"}}} # warning: if they are applied to the same namespace
