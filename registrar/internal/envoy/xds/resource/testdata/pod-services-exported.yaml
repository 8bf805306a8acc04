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
  - {$ref: parts/filter-chains/in/export|mesh-b|5432.svc|td.mesh-b|http}
  - {$ref: parts/filter-chains/in/export|mesh-b|5432.svc|td.mesh-b|tcp}
  - {$ref: parts/filter-chains/in/export|mesh-b|8080.svc|td.mesh-b|http}
  - {$ref: parts/filter-chains/in/export|mesh-b|8080.svc|td.mesh-b|tcp}
  - {$ref: parts/filter-chains/in/export|mesh-b|8081.svc|td.mesh-b|http}
  - {$ref: parts/filter-chains/in/export|mesh-b|8081.svc|td.mesh-b|tcp}
  filter_chain_matcher:
    matcher_tree:
      exact_match_map:
        map:
          5432.payments.default.svc.mesh-b.aether.internal:
            action:
              name: export|mesh-b|5432.svc|td.mesh-b|tcp
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|mesh-b|5432.svc|td.mesh-b|tcp
          80.payments.default.svc.mesh-b.aether.internal:
            action:
              name: export|mesh-b|8080.svc|td.mesh-b|http
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|mesh-b|8080.svc|td.mesh-b|http
          81.payments.default.svc.mesh-b.aether.internal:
            action:
              name: export|mesh-b|8081.svc|td.mesh-b|http
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|mesh-b|8081.svc|td.mesh-b|http
          82.payments.default.svc.mesh-b.aether.internal:
            action:
              name: export|mesh-b|8080.svc|td.mesh-b|http
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|mesh-b|8080.svc|td.mesh-b|http
          "8080": null
          http.8080.payments.default: null
          p-8080: null
    on_no_match: null
