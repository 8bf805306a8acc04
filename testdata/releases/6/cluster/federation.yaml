apiVersion: federation.aether.io/v1alpha1
kind: FederationPeer
metadata:
  creationTimestamp: "2027-01-05T14:15:35Z"
  generation: 1
  name: mesh-b
  namespace: portolan-system
  resourceVersion: "361"
  uid: 2115c1e9-fbc8-49b0-96df-407b7fce328d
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
    MIIBzTCCAXSgAwIBAgIUMCtrtH2RVIf3eUa+AWxSBbwkp34wCgYIKoZIzj0EAwIw
    MzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgMTg0YzFmYzU0MjMw
    NDUxYzAeFw0yNzAxMDUxNDEwMzFaFw0zNzAxMDIxNDE1MzFaMDMxETAPBgNVBAoT
    CFBvcnRvbGFuMR4wHAYDVQQDExVyb290IDE4NGMxZmM1NDIzMDQ1MWMwWTATBgcq
    hkjOPQIBBggqhkjOPQMBBwNCAAQa36uyR4+nfjYUVmQWegSgIO3+5UApyjLbFns/
    EYHS55QtOF88CebD08Rfe/XhZgrEKT7pPHHLoi9cnj+THDwzo2YwZDAOBgNVHQ8B
    Af8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUIbtb04LFGWhPPzxQ
    ORhYGKadJtUwIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI
    KoZIzj0EAwIDRwAwRAIgEhgsG+/7aK8P6gFtPUQwCINtf2dP4Tt0EEB4mV/o2cAC
    IEXAzolxmtoBcOpkUXjiAdT1vvxMAo7eOsfKsJ8Ftg0K
    -----END CERTIFICATE-----
  session: {}
  trustDomain: mesh-b.example
status:
  conditions:
  - lastTransitionTime: "2027-01-05T14:15:35Z"
    message: ""
    observedGeneration: 1
    reason: Valid
    status: "True"
    type: Accepted
  - lastTransitionTime: "2027-01-05T14:15:36Z"
    message: ""
    observedGeneration: 1
    reason: Synced
    status: "True"
    type: Connected
  - lastTransitionTime: "2027-01-05T14:15:36Z"
    message: ""
    observedGeneration: 1
    reason: Synced
    status: "True"
    type: Synced
  imported: 2
  lastContact: "2027-01-05T14:15:36Z"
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
  creationTimestamp: "2027-01-05T14:15:35Z"
  generation: 2
  name: mesh-c
  namespace: portolan-system
  resourceVersion: "365"
  uid: 57f08a66-8224-41d6-9099-544cd12ec02d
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
    MIIBzTCCAXSgAwIBAgIUMCtrtH2RVIf3eUa+AWxSBbwkp34wCgYIKoZIzj0EAwIw
    MzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgMTg0YzFmYzU0MjMw
    NDUxYzAeFw0yNzAxMDUxNDEwMzFaFw0zNzAxMDIxNDE1MzFaMDMxETAPBgNVBAoT
    CFBvcnRvbGFuMR4wHAYDVQQDExVyb290IDE4NGMxZmM1NDIzMDQ1MWMwWTATBgcq
    hkjOPQIBBggqhkjOPQMBBwNCAAQa36uyR4+nfjYUVmQWegSgIO3+5UApyjLbFns/
    EYHS55QtOF88CebD08Rfe/XhZgrEKT7pPHHLoi9cnj+THDwzo2YwZDAOBgNVHQ8B
    Af8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUIbtb04LFGWhPPzxQ
    ORhYGKadJtUwIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI
    KoZIzj0EAwIDRwAwRAIgEhgsG+/7aK8P6gFtPUQwCINtf2dP4Tt0EEB4mV/o2cAC
    IEXAzolxmtoBcOpkUXjiAdT1vvxMAo7eOsfKsJ8Ftg0K
    -----END CERTIFICATE-----
  session: {}
  trustDomain: aether.internal
status:
  conditions:
  - lastTransitionTime: "2027-01-05T14:15:37Z"
    message: 'the last valid version, if any, stays in effect: spec.trustDomain: "aether.internal"
      is the trust domain of this mesh too, so their identities cannot be told apart;
      start one of the two with a different --mesh-domain (or --trust-domain)'
    observedGeneration: 2
    reason: Invalid
    status: "False"
    type: Accepted
  - lastTransitionTime: "2027-01-05T14:15:36Z"
    message: ""
    observedGeneration: 2
    reason: Connecting
    status: "False"
    type: Connected
  - lastTransitionTime: "2027-01-05T14:15:36Z"
    message: ""
    observedGeneration: 2
    reason: Connecting
    status: "False"
    type: Synced
  imported: 0
  inForce: '{"name":"mesh-c","trustDomain":"mesh-c.example","roots":"-----BEGIN CERTIFICATE-----\nMIIBzTCCAXSgAwIBAgIUMCtrtH2RVIf3eUa+AWxSBbwkp34wCgYIKoZIzj0EAwIw\nMzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgMTg0YzFmYzU0MjMw\nNDUxYzAeFw0yNzAxMDUxNDEwMzFaFw0zNzAxMDIxNDE1MzFaMDMxETAPBgNVBAoT\nCFBvcnRvbGFuMR4wHAYDVQQDExVyb290IDE4NGMxZmM1NDIzMDQ1MWMwWTATBgcq\nhkjOPQIBBggqhkjOPQMBBwNCAAQa36uyR4+nfjYUVmQWegSgIO3+5UApyjLbFns/\nEYHS55QtOF88CebD08Rfe/XhZgrEKT7pPHHLoi9cnj+THDwzo2YwZDAOBgNVHQ8B\nAf8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUIbtb04LFGWhPPzxQ\nORhYGKadJtUwIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI\nKoZIzj0EAwIDRwAwRAIgEhgsG+/7aK8P6gFtPUQwCINtf2dP4Tt0EEB4mV/o2cAC\nIEXAzolxmtoBcOpkUXjiAdT1vvxMAo7eOsfKsJ8Ftg0K\n-----END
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
  creationTimestamp: "2027-01-05T14:15:35Z"
  generation: 1
  name: mesh-b.ledger.shop
  namespace: portolan-system
  ownerReferences:
  - apiVersion: federation.aether.io/v1alpha1
    kind: FederationPeer
    name: mesh-b
    uid: 2115c1e9-fbc8-49b0-96df-407b7fce328d
  resourceVersion: "357"
  uid: dc4d72ec-8d1f-4770-b840-9d41eb1e6912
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
  creationTimestamp: "2027-01-05T14:15:35Z"
  generation: 1
  name: mesh-b.stock.shop
  namespace: portolan-system
  ownerReferences:
  - apiVersion: federation.aether.io/v1alpha1
    kind: FederationPeer
    name: mesh-b
    uid: 2115c1e9-fbc8-49b0-96df-407b7fce328d
  resourceVersion: "358"
  uid: 8dc93647-28fd-45db-9173-ed7967dfd906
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
