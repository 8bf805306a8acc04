apiVersion: federation.aether.io/v1alpha1
kind: FederationPeer
metadata:
  creationTimestamp: "2027-01-02T19:45:57Z"
  generation: 1
  name: mesh-b
  namespace: portolan-system
  resourceVersion: "352"
  uid: 0d086873-fbaf-4481-8e05-e389ed944809
spec:
  addresses:
  - 203.0.113.20
  exportNamespaces:
  - default
  exports:
  - ports:
    - 8080
    - 9090
    service: payments.default
  roots: |
    -----BEGIN CERTIFICATE-----
    MIIBzzCCAXSgAwIBAgIUNvK+YY/f1GNjJyixm4CKAAHGSpEwCgYIKoZIzj0EAwIw
    MzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgY2MxNzI3ZWNmMzEx
    NTIzZjAeFw0yNzAxMDIxOTQwNTVaFw0zNjEyMzAxOTQ1NTVaMDMxETAPBgNVBAoT
    CFBvcnRvbGFuMR4wHAYDVQQDExVyb290IGNjMTcyN2VjZjMxMTUyM2YwWTATBgcq
    hkjOPQIBBggqhkjOPQMBBwNCAASbG9pYNz3VJWV7eCjf4HQ/aEMvrG3KnH1NrM4n
    Q2iIlnbmr5TkbaVqSb1Z3fnw+NX7NSaHbI2lI8Vv2QjR5nSko2YwZDAOBgNVHQ8B
    Af8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUMlAGt8WPwINeqBrd
    xUSecjmG/cUwIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI
    KoZIzj0EAwIDSQAwRgIhAJER1OOzhCmues5t/wenv6V0YSQDN2OHXFLs4INweHLk
    AiEAxzoM5zZHF0kJ51nSxGT2438D/yoZH/tpiuAvrjU7Xl4=
    -----END CERTIFICATE-----
  session: {}
  trustDomain: mesh-b.example
status:
  conditions:
  - lastTransitionTime: "2027-01-02T19:45:57Z"
    message: ""
    observedGeneration: 1
    reason: Valid
    status: "True"
    type: Accepted
  - lastTransitionTime: "2027-01-02T19:46:01Z"
    message: ""
    observedGeneration: 1
    reason: Synced
    status: "True"
    type: Connected
  - lastTransitionTime: "2027-01-02T19:46:01Z"
    message: ""
    observedGeneration: 1
    reason: Synced
    status: "True"
    type: Synced
  imported: 2
  lastContact: "2027-01-02T19:45:59Z"
  offered: 2
  refused: 0
  services:
  - service: orders.default
    state: exported, accepted
  - service: payments.default
    state: exported, accepted
  - service: ledger.shop
    state: imported as ledger.shop.mesh-b.example
  - service: stock.shop
    state: imported as stock.shop.mesh-b.example
  session: synced
---
apiVersion: federation.aether.io/v1alpha1
kind: FederationPeer
metadata:
  creationTimestamp: "2027-01-02T19:45:58Z"
  generation: 2
  name: mesh-c
  namespace: portolan-system
  resourceVersion: "356"
  uid: 91399786-3a3b-4465-8ace-a99dc94f1b74
spec:
  addresses:
  - 203.0.113.20
  exportNamespaces:
  - default
  exports:
  - ports:
    - 8080
    - 9090
    service: payments.default
  - service: web.default.svc
  roots: |
    -----BEGIN CERTIFICATE-----
    MIIBzzCCAXSgAwIBAgIUNvK+YY/f1GNjJyixm4CKAAHGSpEwCgYIKoZIzj0EAwIw
    MzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgY2MxNzI3ZWNmMzEx
    NTIzZjAeFw0yNzAxMDIxOTQwNTVaFw0zNjEyMzAxOTQ1NTVaMDMxETAPBgNVBAoT
    CFBvcnRvbGFuMR4wHAYDVQQDExVyb290IGNjMTcyN2VjZjMxMTUyM2YwWTATBgcq
    hkjOPQIBBggqhkjOPQMBBwNCAASbG9pYNz3VJWV7eCjf4HQ/aEMvrG3KnH1NrM4n
    Q2iIlnbmr5TkbaVqSb1Z3fnw+NX7NSaHbI2lI8Vv2QjR5nSko2YwZDAOBgNVHQ8B
    Af8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUMlAGt8WPwINeqBrd
    xUSecjmG/cUwIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI
    KoZIzj0EAwIDSQAwRgIhAJER1OOzhCmues5t/wenv6V0YSQDN2OHXFLs4INweHLk
    AiEAxzoM5zZHF0kJ51nSxGT2438D/yoZH/tpiuAvrjU7Xl4=
    -----END CERTIFICATE-----
  session: {}
  trustDomain: aether.internal
status:
  conditions:
  - lastTransitionTime: "2027-01-02T19:46:01Z"
    message: 'the last valid version, if any, stays in effect: spec.trustDomain: "aether.internal"
      is the trust domain of this mesh too, so their identities cannot be told apart;
      start one of the two with a different --mesh-domain (or --trust-domain)'
    observedGeneration: 2
    reason: Invalid
    status: "False"
    type: Accepted
  - lastTransitionTime: "2027-01-02T19:45:59Z"
    message: ""
    observedGeneration: 2
    reason: Connecting
    status: "False"
    type: Connected
  - lastTransitionTime: "2027-01-02T19:45:59Z"
    message: ""
    observedGeneration: 2
    reason: Connecting
    status: "False"
    type: Synced
  imported: 0
  inForce: '{"name":"mesh-c","trustDomain":"mesh-c.example","roots":"-----BEGIN CERTIFICATE-----\nMIIBzzCCAXSgAwIBAgIUNvK+YY/f1GNjJyixm4CKAAHGSpEwCgYIKoZIzj0EAwIw\nMzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgY2MxNzI3ZWNmMzEx\nNTIzZjAeFw0yNzAxMDIxOTQwNTVaFw0zNjEyMzAxOTQ1NTVaMDMxETAPBgNVBAoT\nCFBvcnRvbGFuMR4wHAYDVQQDExVyb290IGNjMTcyN2VjZjMxMTUyM2YwWTATBgcq\nhkjOPQIBBggqhkjOPQMBBwNCAASbG9pYNz3VJWV7eCjf4HQ/aEMvrG3KnH1NrM4n\nQ2iIlnbmr5TkbaVqSb1Z3fnw+NX7NSaHbI2lI8Vv2QjR5nSko2YwZDAOBgNVHQ8B\nAf8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUMlAGt8WPwINeqBrd\nxUSecjmG/cUwIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI\nKoZIzj0EAwIDSQAwRgIhAJER1OOzhCmues5t/wenv6V0YSQDN2OHXFLs4INweHLk\nAiEAxzoM5zZHF0kJ51nSxGT2438D/yoZH/tpiuAvrjU7Xl4=\n-----END
    CERTIFICATE-----\n","session":{},"exports":[{"service":"payments.default","ports":[8080,9090]},{"service":"web.default.svc"}],"exportNamespaces":["default"],"addresses":["203.0.113.20"]}'
  offered: 2
  refused: 0
  services:
  - service: payments.default
    state: exported, sent
  - service: web.default.svc
    state: exported, sent
  session: connecting
---
apiVersion: federation.aether.io/v1alpha1
kind: ImportedService
metadata:
  creationTimestamp: "2027-01-02T19:45:59Z"
  generation: 1
  name: mesh-b.ledger.shop
  namespace: portolan-system
  ownerReferences:
  - apiVersion: federation.aether.io/v1alpha1
    kind: FederationPeer
    name: mesh-b
    uid: 0d086873-fbaf-4481-8e05-e389ed944809
  resourceVersion: "350"
  uid: 8406d6b6-a191-473e-aa09-abad7bb8cc04
spec:
  host: ledger.shop.mesh-b.example
  id: ledger.shop
  peer: mesh-b
  ports: 8080,5432=tcp,9090=h2
  service:
    endpoints:
    - address: 203.0.113.20
      labels:
      - all
      port: 15443
    fqdn: ledger.shop.mesh-b.example
    instances:
    - endpointSelector:
      - all
      id: p8080
      metadata:
        APP_PROTOCOL: HTTP
        DEFAULT: "true"
        PORT: "8080"
        SNI: 8080.ledger.shop.cluster.mesh-b.example
      protocol: MTLS
    - endpointSelector:
      - all
      id: p5432
      metadata:
        APP_PROTOCOL: TCP
        PORT: "5432"
        SNI: 5432.ledger.shop.cluster.mesh-b.example
      protocol: MTLS
    - endpointSelector:
      - all
      id: p9090
      metadata:
        APP_PROTOCOL: HTTP2
        PORT: "9090"
        SNI: 9090.ledger.shop.cluster.mesh-b.example
      protocol: MTLS
    name: ledger.shop
    sans:
    - spiffe://mesh-b.example/ns/shop/sa/ledger
  state: imported
---
apiVersion: federation.aether.io/v1alpha1
kind: ImportedService
metadata:
  creationTimestamp: "2027-01-02T19:45:59Z"
  generation: 1
  name: mesh-b.stock.shop
  namespace: portolan-system
  ownerReferences:
  - apiVersion: federation.aether.io/v1alpha1
    kind: FederationPeer
    name: mesh-b
    uid: 0d086873-fbaf-4481-8e05-e389ed944809
  resourceVersion: "349"
  uid: a10b232a-b4f7-4313-9a64-6faa621ae9e3
spec:
  host: stock.shop.mesh-b.example
  id: stock.shop
  peer: mesh-b
  ports: 8080,5432=tcp,9090=h2
  service:
    endpoints:
    - address: 203.0.113.20
      labels:
      - all
      port: 15443
    fqdn: stock.shop.mesh-b.example
    instances:
    - endpointSelector:
      - all
      id: p8080
      metadata:
        APP_PROTOCOL: HTTP
        DEFAULT: "true"
        PORT: "8080"
        SNI: 8080.stock.shop.cluster.mesh-b.example
      protocol: MTLS
    - endpointSelector:
      - all
      id: p5432
      metadata:
        APP_PROTOCOL: TCP
        PORT: "5432"
        SNI: 5432.stock.shop.cluster.mesh-b.example
      protocol: MTLS
    - endpointSelector:
      - all
      id: p9090
      metadata:
        APP_PROTOCOL: HTTP2
        PORT: "9090"
        SNI: 9090.stock.shop.cluster.mesh-b.example
      protocol: MTLS
    name: stock.shop
    sans:
    - spiffe://mesh-b.example/ns/shop/sa/stock
  state: imported
