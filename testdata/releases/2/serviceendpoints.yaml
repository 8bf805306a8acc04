apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2026-12-25T21:17:25Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: orders
  name: orders-1-61cf7b2f4f56
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: orders-1
    uid: 53e64415-c484-48c4-9a2e-5e61810fbc6f
  resourceVersion: "294"
  uid: b163ece9-ddb0-4516-bae5-ebf89287b517
spec:
  addresses:
  - 10.88.0.4
  - fd00:88::4
  clusterName: orders.default.aether.internal
  containerID: 61cf7b2f4f5658cbfbe66759e334b29f
  generation: 1798233446654460177
  health: Healthy
  ip: 10.88.0.4
  metadata:
    aether.io/export-to: mesh-b
  nodeName: portolan-node
  podName: orders-1
  podUID: 53e64415-c484-48c4-9a2e-5e61810fbc6f
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: orders
  serviceAccount: shop
  sinceUnixNanos: 1798233445587813883
  trustDomain: aether.internal
  uid: 61cf7b2f4f5658cbfbe66759e334b29f-eth0
  weight: 1
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2026-12-25T21:17:21Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: payments
  name: payments-1-fbac1a59867f
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: payments-1
    uid: 7ebd8bee-b045-4bba-ad41-2688e50e86a2
  resourceVersion: "281"
  uid: 5499463a-886c-416a-895a-a61061c81d31
spec:
  addresses:
  - 10.88.0.2
  - fd00:88::2
  clusterName: payments.default.aether.internal
  containerID: fbac1a59867f47c2b096ad5f5359d5b1
  generation: 1798233442207821280
  health: Healthy
  ip: 10.88.0.2
  nodeName: portolan-node
  podName: payments-1
  podUID: 7ebd8bee-b045-4bba-ad41-2688e50e86a2
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: payments
  serviceAccount: shop
  sinceUnixNanos: 1798233441078111505
  trustDomain: aether.internal
  uid: fbac1a59867f47c2b096ad5f5359d5b1-eth0
  weight: 1
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2026-12-25T21:17:23Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: payments
  name: payments-2-df5c6434b754
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: payments-2
    uid: 017173e9-d933-4b65-aae3-0e08a7aa20b6
  resourceVersion: "286"
  uid: 63318c6a-0c06-4eb4-927e-94f2553f4f91
spec:
  addresses:
  - 10.88.0.3
  - fd00:88::3
  clusterName: payments.default.aether.internal
  containerID: df5c6434b754cb7c0f57e23f461699b8
  generation: 1798233444127922198
  health: Healthy
  ip: 10.88.0.3
  metadata:
    version: v2
  nodeName: portolan-node
  podName: payments-2
  podUID: 017173e9-d933-4b65-aae3-0e08a7aa20b6
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: payments
  serviceAccount: shop
  sinceUnixNanos: 1798233443205958710
  trustDomain: aether.internal
  uid: df5c6434b754cb7c0f57e23f461699b8-eth0
  weight: 3
