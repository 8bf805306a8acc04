apiVersion: federation.aether.io/v1alpha1
kind: FederationPeer
metadata:
  creationTimestamp: "2026-12-31T11:10:13Z"
  generation: 1
  name: mesh-b
  namespace: portolan-system
  resourceVersion: "348"
  uid: 768ddd7e-11d1-4957-8c91-9b766fbd871c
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
    MIIBzTCCAXSgAwIBAgIUTuwN/+2RHgOuoLNqUvihYHd1rsUwCgYIKoZIzj0EAwIw
    MzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgNjcyM2I3ZmUyMzkx
    OTljYzAeFw0yNjEyMzExMTA1MTFaFw0zNjEyMjgxMTEwMTFaMDMxETAPBgNVBAoT
    CFBvcnRvbGFuMR4wHAYDVQQDExVyb290IDY3MjNiN2ZlMjM5MTk5Y2MwWTATBgcq
    hkjOPQIBBggqhkjOPQMBBwNCAAR2Ek+lH3FuavfB9ys4C0++4/fr8uSOpSYPV0CP
    G7FasjtWTtWGlER+qme8dcwspzIlrZCxoZCPUqmpTFQC+Um6o2YwZDAOBgNVHQ8B
    Af8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUgedPkkTVu8X7ypDi
    vGH8bV2CwOwwIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI
    KoZIzj0EAwIDRwAwRAIgaF2n6NK8SjNrHvI6+QMCOCrGdECdzDYhybrKK+L/vzAC
    IH6KTFemwAfyz/82HuqSOe9mV6iBI8FXz7j7eMUPCaaz
    -----END CERTIFICATE-----
  session: {}
  trustDomain: mesh-b.example
status:
  conditions:
  - lastTransitionTime: "2026-12-31T11:10:13Z"
    message: ""
    observedGeneration: 1
    reason: Valid
    status: "True"
    type: Accepted
  - lastTransitionTime: "2026-12-31T11:10:16Z"
    message: ""
    observedGeneration: 1
    reason: Synced
    status: "True"
    type: Connected
  - lastTransitionTime: "2026-12-31T11:10:16Z"
    message: ""
    observedGeneration: 1
    reason: Synced
    status: "True"
    type: Synced
  imported: 2
  lastContact: "2026-12-31T11:10:15Z"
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
  creationTimestamp: "2026-12-31T11:10:13Z"
  generation: 2
  name: mesh-c
  namespace: portolan-system
  resourceVersion: "353"
  uid: 2224a233-dc8e-497e-ad56-69432f492374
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
    MIIBzTCCAXSgAwIBAgIUTuwN/+2RHgOuoLNqUvihYHd1rsUwCgYIKoZIzj0EAwIw
    MzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgNjcyM2I3ZmUyMzkx
    OTljYzAeFw0yNjEyMzExMTA1MTFaFw0zNjEyMjgxMTEwMTFaMDMxETAPBgNVBAoT
    CFBvcnRvbGFuMR4wHAYDVQQDExVyb290IDY3MjNiN2ZlMjM5MTk5Y2MwWTATBgcq
    hkjOPQIBBggqhkjOPQMBBwNCAAR2Ek+lH3FuavfB9ys4C0++4/fr8uSOpSYPV0CP
    G7FasjtWTtWGlER+qme8dcwspzIlrZCxoZCPUqmpTFQC+Um6o2YwZDAOBgNVHQ8B
    Af8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUgedPkkTVu8X7ypDi
    vGH8bV2CwOwwIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI
    KoZIzj0EAwIDRwAwRAIgaF2n6NK8SjNrHvI6+QMCOCrGdECdzDYhybrKK+L/vzAC
    IH6KTFemwAfyz/82HuqSOe9mV6iBI8FXz7j7eMUPCaaz
    -----END CERTIFICATE-----
  session: {}
  trustDomain: aether.internal
status:
  conditions:
  - lastTransitionTime: "2026-12-31T11:10:17Z"
    message: 'the last valid version, if any, stays in effect: spec.trustDomain: "aether.internal"
      is the trust domain of this mesh too, so their identities cannot be told apart;
      start one of the two with a different --mesh-domain (or --trust-domain)'
    observedGeneration: 2
    reason: Invalid
    status: "False"
    type: Accepted
  - lastTransitionTime: "2026-12-31T11:10:14Z"
    message: ""
    observedGeneration: 2
    reason: Connecting
    status: "False"
    type: Connected
  - lastTransitionTime: "2026-12-31T11:10:14Z"
    message: ""
    observedGeneration: 2
    reason: Connecting
    status: "False"
    type: Synced
  imported: 0
  inForce: '{"name":"mesh-c","trustDomain":"mesh-c.example","roots":"-----BEGIN CERTIFICATE-----\nMIIBzTCCAXSgAwIBAgIUTuwN/+2RHgOuoLNqUvihYHd1rsUwCgYIKoZIzj0EAwIw\nMzERMA8GA1UEChMIUG9ydG9sYW4xHjAcBgNVBAMTFXJvb3QgNjcyM2I3ZmUyMzkx\nOTljYzAeFw0yNjEyMzExMTA1MTFaFw0zNjEyMjgxMTEwMTFaMDMxETAPBgNVBAoT\nCFBvcnRvbGFuMR4wHAYDVQQDExVyb290IDY3MjNiN2ZlMjM5MTk5Y2MwWTATBgcq\nhkjOPQIBBggqhkjOPQMBBwNCAAR2Ek+lH3FuavfB9ys4C0++4/fr8uSOpSYPV0CP\nG7FasjtWTtWGlER+qme8dcwspzIlrZCxoZCPUqmpTFQC+Um6o2YwZDAOBgNVHQ8B\nAf8EBAMCAQYwDwYDVR0TAQH/BAUwAwEB/zAdBgNVHQ4EFgQUgedPkkTVu8X7ypDi\nvGH8bV2CwOwwIgYDVR0RBBswGYYXc3BpZmZlOi8vbWVzaC1iLmV4YW1wbGUwCgYI\nKoZIzj0EAwIDRwAwRAIgaF2n6NK8SjNrHvI6+QMCOCrGdECdzDYhybrKK+L/vzAC\nIH6KTFemwAfyz/82HuqSOe9mV6iBI8FXz7j7eMUPCaaz\n-----END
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
  creationTimestamp: "2026-12-31T11:10:15Z"
  generation: 1
  name: mesh-b.ledger.shop
  namespace: portolan-system
  ownerReferences:
  - apiVersion: federation.aether.io/v1alpha1
    kind: FederationPeer
    name: mesh-b
    uid: 768ddd7e-11d1-4957-8c91-9b766fbd871c
  resourceVersion: "347"
  uid: 13fd5291-6626-48cd-99b5-4bf43a65f4a5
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
  creationTimestamp: "2026-12-31T11:10:15Z"
  generation: 1
  name: mesh-b.stock.shop
  namespace: portolan-system
  ownerReferences:
  - apiVersion: federation.aether.io/v1alpha1
    kind: FederationPeer
    name: mesh-b
    uid: 768ddd7e-11d1-4957-8c91-9b766fbd871c
  resourceVersion: "346"
  uid: 330e4104-a9df-4aed-9c5f-d469ab7fa5c0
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
