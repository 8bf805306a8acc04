kind: Namespace
metadata:
  name: shop
  labels:
    aether.io/managed: "true"
---
kind: Service
metadata:
  name: valid
  namespace: shop
  annotations:
    endpoint.aether.io/load-balancing: cookie:Route:8h
spec:
  ports: [{name: http, port: 80}, {name: db, port: 5432}]
---
kind: Service
metadata:
  name: invalid
  namespace: shop
  annotations:
    endpoint.aether.io/load-balancing: header:x-portolan-reason # error: belongs to the mesh
---
kind: Service
metadata:
  name: raw
  namespace: shop
  annotations:
    endpoint.aether.io/load-balancing: 5432=header:x-user # warning: port 5432: stickiness by header x-user has no effect, because the port is raw TCP
spec:
  ports: [{name: http, port: 80}, {name: db, port: 5432}]
---
kind: Service
metadata:
  name: unmarked
  namespace: shop
  annotations:
    endpoint.aether.io/load-balancing: header:x-user # warning: set its appProtocol to http
spec:
  ports: [{port: 80}]
---
kind: Service
metadata:
  name: namespace-unknown
  namespace: other
  annotations:
    endpoint.aether.io/load-balancing: header:x-user
spec:
  ports: [{port: 80}]
---
kind: Service
metadata:
  name: affinity
  namespace: shop
  annotations:
    endpoint.aether.io/load-balancing: header:x-user # warning: sessionAffinity: ClientIP selects the pod
spec:
  sessionAffinity: ClientIP
  ports: [{name: http, port: 80}]
---
kind: Service
metadata:
  name: zonal
  namespace: shop
  annotations:
    endpoint.aether.io/load-balancing: header:x-user # warning: only among callers that use the same endpoints
spec:
  trafficDistribution: PreferClose
  ports: [{name: http, port: 80}]
---
kind: Service
metadata:
  name: headless
  namespace: shop
  annotations:
    endpoint.aether.io/load-balancing: header:x-user # warning: the clients of a headless Service select the pod
spec:
  clusterIP: None
  ports: [{name: http, port: 80}]
---
kind: Pod
metadata:
  name: named
  namespace: shop
  annotations:
    endpoint.aether.io/load-balancing: header:x-user # warning: has no effect on a mesh hostname
---
kind: Pod
metadata:
  name: both
  namespace: shop
  labels:
    aether.io/services: "true"
  annotations:
    endpoint.aether.io/load-balancing: header:x-user
spec:
  serviceAccountName: both
