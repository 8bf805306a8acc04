ingress: [203.0.113.20:15443]
peers:
- name: cluster
  trustDomain: aether.internal
  roots: cluster.pem
  session: {address: "127.0.0.1:15444"}
  addresses: [203.0.113.10]
  exportNamespaces: [shop]
  exports:
  - service: ledger.shop
- name: legacy
  trustDomain: legacy.example
  roots: cluster.pem
  callers: [198.51.100.0/24]
  addresses: [198.51.100.0/24]
  services: legacy.json
  exports:
  - {service: ledger.shop, ports: [5432], cleartext: true, cleartextPort: 15432}
