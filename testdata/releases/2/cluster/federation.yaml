apiVersion: federation.aether.io/v1alpha1
kind: FederationPeer
metadata:
  creationTimestamp: "2026-12-25T21:17:34Z"
  generation: 1
  name: mesh-b
  namespace: portolan-system
  resourceVersion: "316"
  uid: 0bf6579b-bd25-412f-9ac9-1183a57f4801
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
    MIIBzjCCAXSgAwIBAgIUINMwPI5SWq+E8JS85y4uAg+Xlh0wCgYIKoZIzj0EAwIw
    MzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgZGRlNjhlOWQ3ZDE4
    MGM0YTAeFw0yNjEyMjUyMTEyMzBaFw0zNjEyMjIyMTE3MzBaMDMxETAPBgNVBAoT
    CFBvcnRvbGFuMR4wHAYDVQQDExVyb290IGRkZTY4ZTlkN2QxODBjNGEwWTATBgcq
    hkjOPQIBBggqhkjOPQMBBwNCAAQLuI+9i39QM2vqLIWSeiMivVcWB5ttgmvf5T/g
    E9lubs5OM6/RkYJvkn9VFlq7ZjhZQJxvnbTMpQDSLoDDZU1Fo2YwZDAOBgNVHQ8B
    Af8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUeQGFiSCce0uAI+5X
    w20ScTSQHR4wIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI
    KoZIzj0EAwIDSAAwRQIga6pgXWqaA6/3xHIC6ufkuKM1k25dficgR3u0izup+iYC
    IQCxA0s30HRKgjL/16jBm6nhP0KWZAoXS5xgeHchSvAFLA==
    -----END CERTIFICATE-----
  session: {}
  trustDomain: mesh-b.example
status:
  conditions:
  - lastTransitionTime: "2026-12-25T21:17:34Z"
    message: ""
    observedGeneration: 1
    reason: Valid
    status: "True"
    type: Accepted
  - lastTransitionTime: "2026-12-25T21:17:34Z"
    message: ""
    observedGeneration: 1
    reason: Synced
    status: "True"
    type: Connected
  - lastTransitionTime: "2026-12-25T21:17:34Z"
    message: ""
    observedGeneration: 1
    reason: Synced
    status: "True"
    type: Synced
  imported: 2
  lastContact: "2026-12-25T21:17:35Z"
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
  creationTimestamp: "2026-12-25T21:17:35Z"
  generation: 2
  name: mesh-c
  namespace: portolan-system
  resourceVersion: "323"
  uid: f97e05b5-acd3-4760-9b9c-b9dc1d156f4a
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
    MIIBzjCCAXSgAwIBAgIUINMwPI5SWq+E8JS85y4uAg+Xlh0wCgYIKoZIzj0EAwIw
    MzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgZGRlNjhlOWQ3ZDE4
    MGM0YTAeFw0yNjEyMjUyMTEyMzBaFw0zNjEyMjIyMTE3MzBaMDMxETAPBgNVBAoT
    CFBvcnRvbGFuMR4wHAYDVQQDExVyb290IGRkZTY4ZTlkN2QxODBjNGEwWTATBgcq
    hkjOPQIBBggqhkjOPQMBBwNCAAQLuI+9i39QM2vqLIWSeiMivVcWB5ttgmvf5T/g
    E9lubs5OM6/RkYJvkn9VFlq7ZjhZQJxvnbTMpQDSLoDDZU1Fo2YwZDAOBgNVHQ8B
    Af8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUeQGFiSCce0uAI+5X
    w20ScTSQHR4wIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI
    KoZIzj0EAwIDSAAwRQIga6pgXWqaA6/3xHIC6ufkuKM1k25dficgR3u0izup+iYC
    IQCxA0s30HRKgjL/16jBm6nhP0KWZAoXS5xgeHchSvAFLA==
    -----END CERTIFICATE-----
  session: {}
  trustDomain: aether.internal
status:
  conditions:
  - lastTransitionTime: "2026-12-25T21:17:37Z"
    message: 'the last good version is in force, if there was one: spec.trustDomain:
      "aether.internal" is the trust domain of this mesh too, so their identities
      cannot be told apart; start one of the two with a --mesh-domain (or --trust-domain)
      of its own'
    observedGeneration: 2
    reason: Invalid
    status: "False"
    type: Accepted
  - lastTransitionTime: "2026-12-25T21:17:36Z"
    message: ""
    observedGeneration: 2
    reason: Connecting
    status: "False"
    type: Connected
  - lastTransitionTime: "2026-12-25T21:17:36Z"
    message: ""
    observedGeneration: 2
    reason: Connecting
    status: "False"
    type: Synced
  imported: 0
  inForce: '{"name":"mesh-c","trustDomain":"mesh-c.example","roots":"-----BEGIN CERTIFICATE-----\nMIIBzjCCAXSgAwIBAgIUINMwPI5SWq+E8JS85y4uAg+Xlh0wCgYIKoZIzj0EAwIw\nMzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgZGRlNjhlOWQ3ZDE4\nMGM0YTAeFw0yNjEyMjUyMTEyMzBaFw0zNjEyMjIyMTE3MzBaMDMxETAPBgNVBAoT\nCFBvcnRvbGFuMR4wHAYDVQQDExVyb290IGRkZTY4ZTlkN2QxODBjNGEwWTATBgcq\nhkjOPQIBBggqhkjOPQMBBwNCAAQLuI+9i39QM2vqLIWSeiMivVcWB5ttgmvf5T/g\nE9lubs5OM6/RkYJvkn9VFlq7ZjhZQJxvnbTMpQDSLoDDZU1Fo2YwZDAOBgNVHQ8B\nAf8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUeQGFiSCce0uAI+5X\nw20ScTSQHR4wIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI\nKoZIzj0EAwIDSAAwRQIga6pgXWqaA6/3xHIC6ufkuKM1k25dficgR3u0izup+iYC\nIQCxA0s30HRKgjL/16jBm6nhP0KWZAoXS5xgeHchSvAFLA==\n-----END
    CERTIFICATE-----\n","session":{},"exports":[{"service":"payments.default","ports":[8080,9090]}],"exportNamespaces":["default"],"addresses":["203.0.113.20"]}'
  offered: 1
  refused: 0
  services:
  - service: payments.default
    state: exported, sent
  session: connecting
---
apiVersion: federation.aether.io/v1alpha1
kind: ImportedService
metadata:
  creationTimestamp: "2026-12-25T21:17:34Z"
  generation: 1
  name: mesh-b.ledger.shop
  namespace: portolan-system
  ownerReferences:
  - apiVersion: federation.aether.io/v1alpha1
    kind: FederationPeer
    name: mesh-b
    uid: 0bf6579b-bd25-412f-9ac9-1183a57f4801
  resourceVersion: "311"
  uid: 903a0d5f-a70f-429b-bb5c-c625f93713b3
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
  creationTimestamp: "2026-12-25T21:17:34Z"
  generation: 1
  name: mesh-b.stock.shop
  namespace: portolan-system
  ownerReferences:
  - apiVersion: federation.aether.io/v1alpha1
    kind: FederationPeer
    name: mesh-b
    uid: 0bf6579b-bd25-412f-9ac9-1183a57f4801
  resourceVersion: "312"
  uid: 8d2e4ff5-0bbb-413c-aa3a-0455f52f9f91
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
