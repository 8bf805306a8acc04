kind: Service
metadata: {name: out, namespace: shop, labels: {aether.io/services: "false"}}
spec: {ports: [{name: http, port: 80}]}
---
kind: Service
metadata: {name: global, namespace: shop, annotations: {service.cilium.io/global: "true"}}
spec: {ports: [{name: http, port: 80}]}
---
kind: Service
metadata: {name: typo, namespace: shop, labels: {aether.io/services: "off"}} # error: write "false" to keep the Service out of the mesh
spec: {ports: [{name: http, port: 80}]}
---
kind: Service
metadata: {name: unquoted, namespace: shop, labels: {aether.io/services: false}} # error: Kubernetes accepts only strings
---
kind: Service
metadata: {name: annotated, namespace: shop, annotations: {aether.io/services: "false"}} # error: a Service can only opt out
---
kind: Service
metadata: {name: joining, namespace: shop, labels: {aether.io/services: "true"}} # error: a Service can only opt out
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web, namespace: shop}
spec:
  parentRefs:
  - {group: "", kind: Service, name: typo}
  - {group: "", kind: Service, name: out} # error: has opted out of the mesh
  - {group: "", kind: Service, name: global} # error: is a global Service of Cilium
  rules:
  - backendRefs: [{name: out, port: 80}, {name: global, port: 80}]
