Cluster/app|c1-eth0|8080: {$ref: pod-single/Cluster/app|c1-eth0|8080}
---
Listener/in|c1-eth0:
  $ref: pod-single/Listener/in|c1-eth0
  filter_chains:
  - {$ref: parts/filter-chains/in/port|8080}
  - {$ref: parts/filter-chains/in/export|8080.payments.default.mesh-b.aether.internal}
  - {$ref: parts/filter-chains/in/unknown}
  filter_chain_matcher:
    matcher_tree:
      input:
        name: sni
        typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
      exact_match_map:
        map:
          "8080":
            action:
              name: port|8080
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|8080}
          8080.payments.default.mesh-b.aether.internal:
            action:
              name: export|8080.payments.default.mesh-b.aether.internal
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|8080.payments.default.mesh-b.aether.internal
          http.8080.payments.default:
            action:
              name: port|8080
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|8080}
          p-8080:
            action:
              name: port|8080
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|8080}
    on_no_match:
      matcher:
        matcher_list:
          matchers:
          - predicate:
              and_matcher:
                predicate:
                - and_matcher:
                    predicate:
                    - single_predicate:
                        input:
                          name: sni
                          typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
                        value_match: {safe_regex: {google_re2: {}, regex: .+}}
                    - not_matcher:
                        single_predicate:
                          input:
                            name: sni
                            typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
                          value_match: {suffix: .aether.internal}
                - single_predicate:
                    input:
                      name: alpn
                      typed_config:
                        '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ApplicationProtocolInput
                    value_match: {safe_regex: {google_re2: {}, regex: .+}}
            on_match:
              action:
                name: unknown
                typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: unknown}
          - predicate:
              not_matcher:
                single_predicate:
                  input:
                    name: sni
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
                  value_match: {safe_regex: {google_re2: {}, regex: .+}}
            on_match:
              action:
                name: port|8080
                typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|8080}
    matcher_list: null
