kind: Namespace
metadata:
  name: shop
  labels: {aether.io/services: "true"}
  annotations: {config.aether.io/http-ports: "web:82"}
---
kind: Namespace
metadata: {name: legacy}
---
kind: Service
metadata: {name: web, namespace: shop}
spec:
  ports: [{name: http, port: 80}, {name: tcp-db, port: 81}, {name: ui, port: 82}, {name: dns, port: 53, protocol: UDP}]
---
kind: Service
metadata: {name: headless, namespace: shop}
spec: {clusterIP: None, ports: [{port: 80}]}
---
kind: Service
metadata: {name: api, namespace: ops}
spec: {ports: [{port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1beta1
kind: ReferenceGrant
metadata: {name: shop, namespace: granted}
spec:
  from: [{group: gateway.networking.k8s.io, kind: HTTPRoute, namespace: shop}]
  to: [{group: "", kind: Service}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: good, namespace: shop}
spec:
  parentRefs:
  - {group: "", kind: Service, name: web, port: 80}
  - {name: gateway}
  rules:
  - backendRefs: [{name: web, port: 80, weight: 9}, {name: any, namespace: granted, port: 8080}]
    retry: {attempts: 2}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: good, namespace: shop}
spec:
  parentRefs:
  - {group: "", kind: Service, name: web, port: 81} # error: is declared as raw TCP
  - {group: "", kind: Service, name: web, port: 53} # error: is not a TCP port
  - {group: "", kind: Service, name: headless, port: 80}
  - {kind: Service, name: web} # error: set group: ""
  - {group: "", kind: Service, name: wbe} # warning: Service shop/wbe does not exist
  - {group: "", kind: Service, name: api, namespace: ops, port: 80} # warning: is not marked as HTTP
  - {group: "", kind: Service, name: old, namespace: legacy} # warning: does not use the mesh
  rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: annotated, namespace: client}
spec:
  parentRefs: [{group: "", kind: Service, name: web, namespace: shop, port: 82}]
  rules:
  - backendRefs:
    - name: web
      namespace: shop
      port: 8080 # error: HTTPRoute client/annotated: spec.rules[0].backendRefs[0].port: 8080 is not a TCP port
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: foreign, namespace: shop}
spec:
  parentRefs: [{group: "", kind: Service, name: web, port: 80}]
  rules:
  - backendRefs:
    - {name: api, namespace: ops, port: 80} # warning: create a ReferenceGrant
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata: {name: only-routes}
spec: # error: [{group: endpoint.aether.io, kind: MeshService, name: rpc, port: PORT}] | error: [{name: rpc, port: PORT}]
  parentRefs: [{group: "", kind: Service, name: rpc, sectionName: grpc}, {group: endpoint.aether.io, kind: MeshService, name: rpc}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: only-routes}
spec:
  parentRefs:
  - {group: "", kind: Service, name: rpc}
  - {group: endpoint.aether.io, kind: MeshService, name: rpc} # error: GRPCRoute default/only-routes applies to the same port
  rules: [{filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: values}
spec:
  parentRefs: [{group: "", kind: Service, name: other}]
  rules:
  - filters:
    - type: RequestHeaderModifier
      requestHeaderModifier:
        set:
        - {name: x-a, value: "\e[2J"} # error: "\x1b[2J" is not a valid value
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: types}
spec:
  parentRefs: [{group: "", kind: Service, name: other}]
  rules:
  - matches: [{headers: [{name: x-canary, value: true}]}] # error: spec.rules[0].matches[0].headers[0].value cannot be this bool
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: ingress}
spec:
  parentRefs: [{name: gateway}]
  rules: [{sessionPersistence: {sessionName: s}}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: elsewhere, namespace: client}
spec:
  parentRefs: [{group: "", kind: Service, name: headless, namespace: shop, port: 80}] # error: Service shop/web is not the parent
  rules: [{backendRefs: [{name: web, namespace: shop, port: 80}]}]
