Cluster/app|c1-eth0|8080: {$ref: pod-single/Cluster/app|c1-eth0|8080}
---
Cluster/app|c1-eth0|9090: {$ref: pod-single-h2/Cluster/app|c1-eth0|9090}
---
Cluster/app|c1-eth0|5432: {$ref: pod-tcp/Cluster/app|c1-eth0|5432}
---
Cluster/frames|app|c1-eth0|5432: {$ref: pod-tcp/Cluster/frames|app|c1-eth0|5432}
---
Listener/in|c1-eth0:
  $ref: pod-single/Listener/in|c1-eth0
  filter_chains:
  - $ref: parts/filter-chains/in/port|5432
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: server
    - name: access|c1-eth0|5432|td.test|tcp
      config_discovery:
        config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
        type_urls: [type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config]
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_downstream_tls_handshake:
        - object_key: envoy.tcp_proxy.cluster
          format_string: {text_format_source: {inline_string: 'frames|%FILTER_STATE(envoy.tcp_proxy.cluster:PLAIN)%'}}
    - $ref: parts/proxies/in_tcp
      typed_config: {$call: 'destination|%DOWNSTREAM_PEER_URI_SAN%|tcp://default/payments:5432'}
    metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
    transport_socket: {$ref: parts/listener-tls/in, typed_config: {common_tls_context: {alpn_protocols: null}}}
  - {$ref: parts/filter-chains/in/port|8080}
  - {$ref: parts/filter-chains/in/port|9090}
  - {$ref: parts/filter-chains/in/export|mesh-b|5432|td.mesh-b|tcp}
  - {$ref: parts/filter-chains/in/export|mesh-b|8080|td.mesh-b|http}
  - {$ref: parts/filter-chains/in/export|mesh-b|9090|td.mesh-b|http}
  - {$ref: parts/filter-chains/in/export|mesh-c|5432|td.mesh-c|tcp}
  - $ref: parts/filter-chains/in/unknown
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: http-server
    - name: envoy.filters.network.http_connection_manager
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
        stat_prefix: in_unknown
        route_config:
          $ref: parts/route-tables/unknown
          virtual_hosts:
          - name: any
            domains: ['*']
            routes:
            - match: {prefix: /}
              direct_response: {status: 503, body: {inline_string: "portolan: this pod does not serve the port\n"}}
              response_headers_to_add:
              - header: {key: x-portolan-reason, value: pod does not serve the port}
                append_action: OVERWRITE_IF_EXISTS_OR_ADD
              - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
        http_filters:
        - name: envoy.filters.http.router
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
            dynamic_stats: false
            suppress_envoy_headers: true
        common_http_protocol_options: {idle_timeout: 3600s, max_headers_count: 1000, max_requests_per_connection: 1}
        http_protocol_options: {$ref: parts/http-options/in_http/http_protocol_options}
        http2_protocol_options: {$ref: parts/http-options/in_http/http2_protocol_options}
        server_header_transformation: PASS_THROUGH
        max_request_headers_kb: 256
        stream_idle_timeout: 0s
        stream_flush_timeout: 0s
        delayed_close_timeout: 1s
        use_remote_address: false
        skip_xff_append: true
        generate_request_id: false
        preserve_external_request_id: true
        proxy_100_continue: true
        upgrade_configs:
        - {upgrade_type: websocket}
        - {upgrade_type: connect-ip}
        - {upgrade_type: tcp}
        - {upgrade_type: SPDY/3.1}
        - {upgrade_type: jboss-remoting}
        - {upgrade_type: activemq-remoting}
        - {upgrade_type: tailscale-control-protocol}
        - {upgrade_type: DERP}
        - {upgrade_type: alpn}
        - {upgrade_type: alpn-ping}
        normalize_path: false
        path_with_escaped_slashes_action: KEEP_UNCHANGED
        strip_trailing_host_dot: true
  filter_chain_matcher:
    matcher_tree:
      exact_match_map:
        map:
          "5432":
            action:
              name: port|5432
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|5432}
          5432.payments.default:
            action:
              name: port|5432
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|5432}
          5432.payments.default.mesh-b.aether.internal:
            action:
              name: export|mesh-b|5432|td.mesh-b|tcp
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: export|mesh-b|5432|td.mesh-b|tcp}
          5432.payments.default.mesh-c.aether.internal:
            action:
              name: export|mesh-c|5432|td.mesh-c|tcp
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: export|mesh-c|5432|td.mesh-c|tcp}
          8080.payments.default.mesh-b.aether.internal:
            action:
              name: export|mesh-b|8080|td.mesh-b|http
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: export|mesh-b|8080|td.mesh-b|http}
          "9090":
            action:
              name: port|9090
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|9090}
          http.9090.payments.default:
            action:
              name: port|9090
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|9090}
          p-5432:
            action:
              name: port|5432
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|5432}
          p-9090:
            action:
              name: port|9090
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|9090}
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
