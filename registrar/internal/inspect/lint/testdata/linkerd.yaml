kind: Namespace
metadata: {name: legacy}
---
kind: Service
metadata:
  name: books
  namespace: shop
  annotations:
    retry.linkerd.io/http: 5xx # warning: list each status in retry.codes in the rules of an HTTPRoute for this Service
    timeout.linkerd.io/idle: 5s # warning: routes have no idle timeout
    config.linkerd.io/opaque-ports: "25"
spec: {ports: [{name: http, port: 80}, {name: grpc, port: 9090}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: books
  namespace: shop
  annotations:
    retry.linkerd.io/limit: "2" # warning: retry.linkerd.io/limit is Linkerd's annotation, and has no effect in this mesh: set retry.attempts in the route's rules
    retry.linkerd.io/timeout: 1s # warning: set timeouts.backendRequest and retry
    timeout.linkerd.io/request: 5s # warning: set timeouts.request
    timeout.linkerd.io/response: 2s # warning: set timeouts.backendRequest
spec:
  parentRefs: [{group: core, kind: Service, name: books, port: 80}]
  rules:
  - filters: [{type: RequestRedirect, requestRedirect: {scheme: https}}]
  - matches: [{method: POST}] # error: spec.rules[1] has no backend, so its requests get 500; add backendRefs, such as [{name: books, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: GRPCRoute
metadata:
  name: books
  namespace: shop
  annotations:
    retry.linkerd.io/grpc: unavailable # warning: list 503 in retry.codes in the rules of an HTTPRoute that replaces this route
spec: # error: get the gRPC status Unavailable; add backendRefs
  parentRefs: [{group: core, kind: Service, name: books, port: 9090}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: authors, namespace: legacy}
spec:
  parentRefs: [{group: core, kind: Service, name: authors, port: 80}] # warning: does not use the mesh
  rules:
  - timeouts: {request: 1s} # warning: will get 500 once namespace legacy has the label aether.io/services; add backendRefs
