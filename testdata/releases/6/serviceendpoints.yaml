apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2027-01-05T14:15:27Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: orders
  name: orders-1-860dd245229c
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: orders-1
    uid: 8429551d-b41f-4916-8ff5-7079b3f03e04
  resourceVersion: "316"
  uid: d8981912-5b82-4951-9d77-ba120d4dbb5e
spec:
  addresses:
  - 10.88.0.4
  - fd00:88::4
  clusterName: orders.default.aether.internal
  containerID: 860dd245229c5f1cdf24f67e501e7eb6
  generation: 1799158527808179042
  health: Healthy
  ip: 10.88.0.4
  metadata:
    aether.io/affinity: "true"
    aether.io/export-to: mesh-b
    aether.io/services: "true"
    aether.io/services-port: both
  nodeName: portolan-node
  podName: orders-1
  podUID: 8429551d-b41f-4916-8ff5-7079b3f03e04
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: orders
  serviceAccount: shop
  sinceUnixNanos: 1799158527350903110
  trustDomain: aether.internal
  uid: 860dd245229c5f1cdf24f67e501e7eb6-eth0
  weight: 1
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2027-01-05T14:15:25Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: payments
  name: payments-1-86804a9704cc
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: payments-1
    uid: afa5e77b-396e-451d-bd99-14509b054e96
  resourceVersion: "305"
  uid: 1fbb92e5-956e-4c24-87cd-321d5c0df8bc
spec:
  addresses:
  - 10.88.0.2
  - fd00:88::2
  clusterName: payments.default.aether.internal
  containerID: 86804a9704cc6a44677d34f5a15f5ed5
  generation: 1799158525940167334
  health: Healthy
  ip: 10.88.0.2
  metadata:
    aether.io/affinity: "true"
    aether.io/services: "true"
    aether.io/services-port: both
    endpoint.aether.io/eject-after: 8080=5
    endpoint.aether.io/load-balancing: 9090=least-request
    endpoint.aether.io/slow-start: 30s
  nodeName: portolan-node
  podName: payments-1
  podUID: afa5e77b-396e-451d-bd99-14509b054e96
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: payments
  serviceAccount: shop
  sinceUnixNanos: 1799158524957882627
  trustDomain: aether.internal
  uid: 86804a9704cc6a44677d34f5a15f5ed5-eth0
  weight: 1
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2027-01-05T14:15:26Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: payments
  name: payments-2-bb03258af979
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: payments-2
    uid: 0bf45c1b-734c-47fe-8f4c-92a5ed1fda6a
  resourceVersion: "312"
  uid: ca21c17b-e82f-4499-bc24-f0a61dfe40d4
spec:
  addresses:
  - 10.88.0.3
  - fd00:88::3
  clusterName: payments.default.aether.internal
  containerID: bb03258af9795e5f9efacce16034c6bc
  generation: 1799158527038444641
  health: Healthy
  ip: 10.88.0.3
  metadata:
    aether.io/affinity: "true"
    aether.io/services: "true"
    aether.io/services-port: both
    version: v2
  nodeName: portolan-node
  podName: payments-2
  podUID: 0bf45c1b-734c-47fe-8f4c-92a5ed1fda6a
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: payments
  serviceAccount: shop
  sinceUnixNanos: 1799158526310003330
  trustDomain: aether.internal
  uid: bb03258af9795e5f9efacce16034c6bc-eth0
  weight: 3
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2027-01-05T14:15:28Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: shop
  name: web-1-acc4701a6eaa
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: web-1
    uid: c64d5ff0-5aa3-47b9-82ce-18bd7d97efc1
  resourceVersion: "322"
  uid: 6eb3d07a-8a93-4a1a-ba1a-66905d9114c9
spec:
  addresses:
  - 10.88.0.5
  - fd00:88::5
  containerID: acc4701a6eaa7c230dcc8cb69b1ec4a3
  generation: 1799158528989344441
  ip: 10.88.0.5
  metadata:
    aether.io/affinity: "true"
    aether.io/services: "true"
    aether.io/services-port: both
  nodeName: portolan-node
  podName: web-1
  podUID: c64d5ff0-5aa3-47b9-82ce-18bd7d97efc1
  service: shop
  serviceAccount: shop
  sinceUnixNanos: 1799158528593754208
  trustDomain: aether.internal
  uid: acc4701a6eaa7c230dcc8cb69b1ec4a3-eth0
  weight: 1
