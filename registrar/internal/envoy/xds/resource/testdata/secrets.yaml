Secret/in|spiffe://td.test/ns/default/sa/payments:
  name: in|spiffe://td.test/ns/default/sa/payments
  tls_certificate: {certificate_chain: {inline_bytes: Y2hhaW4=}, private_key: {inline_bytes: a2V5}}
---
Secret/spiffe://td.test/ns/default/sa/payments:
  name: spiffe://td.test/ns/default/sa/payments
  tls_certificate: {certificate_chain: {inline_bytes: Y2hhaW4=}, private_key: {inline_bytes: a2V5}}
---
Secret/spiffe://td.test: {name: 'spiffe://td.test', validation_context: {trusted_ca: {inline_bytes: cm9vdHM=}}}
