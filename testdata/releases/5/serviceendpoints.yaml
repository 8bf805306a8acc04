apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2027-01-02T19:45:52Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: orders
  name: orders-1-ff26d4953bf0
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: orders-1
    uid: 6ba85ae2-16ec-4134-a6d8-9e2e936ef6d2
  resourceVersion: "306"
  uid: 160e36cd-69a8-474f-8679-5334b804dc4a
spec:
  addresses:
  - 10.88.0.4
  - fd00:88::4
  clusterName: orders.default.aether.internal
  containerID: ff26d4953bf05396dfeef8650fec2f0f
  generation: 1798919152996502757
  health: Healthy
  ip: 10.88.0.4
  metadata:
    aether.io/affinity: "true"
    aether.io/export-to: mesh-b
    aether.io/services: "true"
    aether.io/services-port: both
  nodeName: portolan-node
  podName: orders-1
  podUID: 6ba85ae2-16ec-4134-a6d8-9e2e936ef6d2
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: orders
  serviceAccount: shop
  sinceUnixNanos: 1798919152591498766
  trustDomain: aether.internal
  uid: ff26d4953bf05396dfeef8650fec2f0f-eth0
  weight: 1
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2027-01-02T19:45:51Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: payments
  name: payments-1-5a128401973c
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: payments-1
    uid: 073998ce-680b-45cc-a1f8-13099ccab661
  resourceVersion: "296"
  uid: 1188d00c-83b4-4572-b3d2-80b9976a522d
spec:
  addresses:
  - 10.88.0.2
  - fd00:88::2
  clusterName: payments.default.aether.internal
  containerID: 5a128401973ce151861b97e1c756207e
  generation: 1798919152036694281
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
  podUID: 073998ce-680b-45cc-a1f8-13099ccab661
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: payments
  serviceAccount: shop
  sinceUnixNanos: 1798919151469052858
  trustDomain: aether.internal
  uid: 5a128401973ce151861b97e1c756207e-eth0
  weight: 1
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2027-01-02T19:45:52Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: payments
  name: payments-2-177c6a8b5717
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: payments-2
    uid: cf7a94fc-b3c8-4375-b2da-fb65e80a2693
  resourceVersion: "301"
  uid: 0bf0f8be-1ab3-4bb9-9b7f-fe294d8da869
spec:
  addresses:
  - 10.88.0.3
  - fd00:88::3
  clusterName: payments.default.aether.internal
  containerID: 177c6a8b57173e0149e00651a5b151ea
  generation: 1798919152445204274
  health: Healthy
  ip: 10.88.0.3
  metadata:
    aether.io/affinity: "true"
    aether.io/services: "true"
    aether.io/services-port: both
    version: v2
  nodeName: portolan-node
  podName: payments-2
  podUID: cf7a94fc-b3c8-4375-b2da-fb65e80a2693
  port: 8080
  ports: 5432=tcp,8080,9090=h2
  service: payments
  serviceAccount: shop
  sinceUnixNanos: 1798919152152747578
  trustDomain: aether.internal
  uid: 177c6a8b57173e0149e00651a5b151ea-eth0
  weight: 3
---
apiVersion: endpoint.aether.io/v1alpha1
kind: ServiceEndpoint
metadata:
  creationTimestamp: "2027-01-02T19:45:53Z"
  generation: 2
  labels:
    endpoint.aether.io/node: portolan-node
    endpoint.aether.io/service: shop
  name: web-1-01f0d58a0412
  namespace: default
  ownerReferences:
  - apiVersion: v1
    kind: Pod
    name: web-1
    uid: fa50c5e4-7e17-452f-b0b6-456ded2a98ce
  resourceVersion: "310"
  uid: 25e30e0e-b829-4ab1-8df2-51dd387832bb
spec:
  addresses:
  - 10.88.0.5
  - fd00:88::5
  containerID: 01f0d58a04129bd6478343463f7297d2
  generation: 1798919153690256696
  ip: 10.88.0.5
  metadata:
    aether.io/affinity: "true"
    aether.io/services: "true"
    aether.io/services-port: both
  nodeName: portolan-node
  podName: web-1
  podUID: fa50c5e4-7e17-452f-b0b6-456ded2a98ce
  service: shop
  serviceAccount: shop
  sinceUnixNanos: 1798919153467551981
  trustDomain: aether.internal
  uid: 01f0d58a04129bd6478343463f7297d2-eth0
  weight: 1
