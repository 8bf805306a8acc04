apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2026-12-31T11:10:09Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: orders
  name: orders-1-85ce2d5d37d2
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: orders-1
    uid: 75bffab8-d645-4fbd-8642-56437bb13129
  resourceVersion: "304"
  uid: 3f26acc0-d9ef-4546-8083-293f63c32042
spec:
  addresses:
  - 10.88.0.4
  - fd00:88::4
  clusterName: orders.default.aether.internal
  containerID: 85ce2d5d37d2a21f0c6c04ce2fed8eec
  generation: 1798715409498755077
  health: Healthy
  ip: 10.88.0.4
  metadata:
    aether.io/export-to: mesh-b
    aether.io/services: "true"
    aether.io/services-port: both
  nodeName: portolan-node
  podName: orders-1
  podUID: 75bffab8-d645-4fbd-8642-56437bb13129
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: orders
  serviceAccount: shop
  sinceUnixNanos: 1798715409221860880
  trustDomain: aether.internal
  uid: 85ce2d5d37d2a21f0c6c04ce2fed8eec-eth0
  weight: 1
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2026-12-31T11:10:08Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: payments
  name: payments-1-43a861a571d3
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: payments-1
    uid: 11b44993-1754-4ae5-abb6-3a3244db4e1a
  resourceVersion: "295"
  uid: 2f557094-bbab-47b8-8140-f9cf89d36ab9
spec:
  addresses:
  - 10.88.0.2
  - fd00:88::2
  clusterName: payments.default.aether.internal
  containerID: 43a861a571d38683867982e70787280d
  generation: 1798715408709157652
  health: Healthy
  ip: 10.88.0.2
  metadata:
    aether.io/services: "true"
    aether.io/services-port: both
    endpoint.aether.io/eject-after: 8080=5
    endpoint.aether.io/load-balancing: 9090=least-request
    endpoint.aether.io/slow-start: 30s
  nodeName: portolan-node
  podName: payments-1
  podUID: 11b44993-1754-4ae5-abb6-3a3244db4e1a
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: payments
  serviceAccount: shop
  sinceUnixNanos: 1798715408250023248
  trustDomain: aether.internal
  uid: 43a861a571d38683867982e70787280d-eth0
  weight: 1
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2026-12-31T11:10:09Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: payments
  name: payments-2-06613a59d798
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: payments-2
    uid: 5b3829ef-1b7b-4188-a58e-7391cd5f7b93
  resourceVersion: "300"
  uid: 5ae5bdca-83b1-4f9e-aaf5-84e86c2b4e55
spec:
  addresses:
  - 10.88.0.3
  - fd00:88::3
  clusterName: payments.default.aether.internal
  containerID: 06613a59d79811068c5f745378d3ff9a
  generation: 1798715409085255208
  health: Healthy
  ip: 10.88.0.3
  metadata:
    aether.io/services: "true"
    aether.io/services-port: both
    version: v2
  nodeName: portolan-node
  podName: payments-2
  podUID: 5b3829ef-1b7b-4188-a58e-7391cd5f7b93
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: payments
  serviceAccount: shop
  sinceUnixNanos: 1798715408826922724
  trustDomain: aether.internal
  uid: 06613a59d79811068c5f745378d3ff9a-eth0
  weight: 3
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2026-12-31T11:10:10Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: shop
  name: web-1-1bd03567081c
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: web-1
    uid: 64d61ddd-0de0-48d1-bbe6-76b619bb0e62
  resourceVersion: "309"
  uid: 7b7209d5-3dfa-439b-8abc-b9cf6c779b3f
spec:
  addresses:
  - 10.88.0.5
  - fd00:88::5
  containerID: 1bd03567081cef1d805312e650faf7e9
  generation: 1798715410135982222
  ip: 10.88.0.5
  metadata:
    aether.io/services: "true"
    aether.io/services-port: both
  nodeName: portolan-node
  podName: web-1
  podUID: 64d61ddd-0de0-48d1-bbe6-76b619bb0e62
  service: shop
  serviceAccount: shop
  sinceUnixNanos: 1798715409865502081
  trustDomain: aether.internal
  uid: 1bd03567081cef1d805312e650faf7e9-eth0
  weight: 1
