RouteConfiguration/routes|services: {$ref: pod-services/RouteConfiguration/routes|services}
---
Cluster/pods|tcp: {$ref: pod-services/Cluster/pods|tcp}
---
Cluster/applications|http: {$ref: pod-services/Cluster/applications|http}
---
Cluster/applications|tcp: {$ref: pod-services/Cluster/applications|tcp}
---
Cluster/frames|applications|tcp: {$ref: pod-services/Cluster/frames|applications|tcp}
---
Listener/in|c1-eth0:
  $ref: pod-single/Listener/in|c1-eth0
  filter_chains:
  - {$ref: parts/filter-chains/in/export|5432.payments.default.svc.mesh-b.aether.internal}
  - {$ref: parts/filter-chains/in/export|80.payments.default.svc.mesh-b.aether.internal}
  - {$ref: parts/filter-chains/in/closed}
  filter_chain_matcher:
    matcher_tree:
      input:
        name: sni
        typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
      exact_match_map:
        map:
          5432.payments.default.svc.mesh-b.aether.internal:
            action:
              name: export|5432.payments.default.svc.mesh-b.aether.internal
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|5432.payments.default.svc.mesh-b.aether.internal
          80.payments.default.svc.mesh-b.aether.internal:
            action:
              name: export|80.payments.default.svc.mesh-b.aether.internal
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|80.payments.default.svc.mesh-b.aether.internal
          81.payments.default.svc.mesh-b.aether.internal:
            action:
              name: closed
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: closed}
          82.payments.default.svc.mesh-b.aether.internal:
            action:
              name: export|80.payments.default.svc.mesh-b.aether.internal
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|80.payments.default.svc.mesh-b.aether.internal
    matcher_list: null
