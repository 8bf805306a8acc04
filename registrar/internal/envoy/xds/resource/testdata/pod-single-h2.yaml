Cluster/app|c1-eth0|9090:
  name: app|c1-eth0|9090
  alt_stat_name: app|c1-eth0|9090
  type: STATIC
  connect_timeout: 120s
  load_assignment:
    cluster_name: app|c1-eth0|9090
    endpoints:
    - lb_endpoints:
      - endpoint:
          address: {socket_address: {address: 10.1.0.2, port_value: 9090}}
          additional_addresses: [{address: {socket_address: {address: 'fd00::2', port_value: 9090}}}]
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 4294967295
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
      '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
      common_http_protocol_options: {idle_timeout: 1s, max_headers_count: 1000, max_response_headers_kb: 256}
      explicit_http_config: {http2_protocol_options: {$ref: parts/http-options/cluster/http2_protocol_options}}
  upstream_bind_config:
    source_address: {address: 10.1.0.2, port_value: 0, network_namespace_filepath: /run/portolan/netns/c1-eth0}
    extra_source_addresses:
    - address: {address: 'fd00::2', port_value: 0, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  transport_socket:
    name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
      dynamic_module_config: {name: portolan, do_not_close: true}
      transport_socket_name: http-server
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
  connection_pool_per_downstream_connection: true
---
Listener/in|c1-eth0:
  $ref: pod-single/Listener/in|c1-eth0
  filter_chains: [{$ref: parts/filter-chains/in/port|9090}, {$ref: parts/filter-chains/in/unknown}]
  filter_chain_matcher:
    matcher_tree:
      exact_match_map:
        map:
          "9090":
            action:
              name: port|9090
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|9090}
          http.9090.payments.default:
            action:
              name: port|9090
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|9090}
          p-9090:
            action:
              name: port|9090
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|9090}
          "8080": null
          http.8080.payments.default: null
          p-8080: null
    on_no_match:
      matcher:
        matcher_list:
          matchers:
          - predicate:
              and_matcher:
                predicate:
                - single_predicate:
                    input:
                      name: sni
                      typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
                    value_match: {safe_regex: {google_re2: {}, regex: .+}}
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
                name: port|9090
                typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|9090}
---
Listener/out-http|c1-eth0: {$ref: pod-single/Listener/out-http|c1-eth0}
---
Listener/out-tcp|c1-eth0: {$ref: pod-single/Listener/out-tcp|c1-eth0}
---
TypedExtensionConfig/access|c1-eth0|9090|td.test|http:
  name: access|c1-eth0|9090|td.test|http
  typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC}
---
TypedExtensionConfig/access|c1-eth0|9090|td.test|limit:
  name: access|c1-eth0|9090|td.test|limit
  typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
