Cluster/app|c1-eth0|8080:
  name: app|c1-eth0|8080
  alt_stat_name: app|c1-eth0|8080
  type: STATIC
  connect_timeout: 120s
  load_assignment:
    cluster_name: app|c1-eth0|8080
    endpoints:
    - lb_endpoints:
      - endpoint:
          address: {socket_address: {address: 10.1.0.2, port_value: 8080}}
          additional_addresses: [{address: {socket_address: {address: 'fd00::2', port_value: 8080}}}]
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
      use_downstream_protocol_config:
        http_protocol_options: {$ref: parts/http-options/cluster/http_protocol_options}
        http2_protocol_options: {$ref: parts/http-options/cluster/http2_protocol_options}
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
  name: in|c1-eth0
  address:
    socket_address: {address: 10.1.0.2, port_value: 15008, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  additional_addresses:
  - address:
      socket_address: {address: 'fd00::2', port_value: 15008, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  stat_prefix: in
  filter_chains: [{$ref: parts/filter-chains/in/port|8080}, {$ref: parts/filter-chains/in/unknown}]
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
                name: port|8080
                typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|8080}
  per_connection_buffer_limit_bytes: 131072
  listener_filters:
  - name: envoy.filters.listener.tls_inspector
    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector}
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.listener.dynamic_modules.v3.DynamicModuleListenerFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: server
  listener_filters_timeout: 10s
  freebind: true
  socket_options: [{description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}]
  traffic_direction: INBOUND
  access_log:
  - name: envoy.access_loggers.stats
    filter: {$ref: parts/log-filters/in_listener/refused_connections}
    typed_config: {$ref: parts/loggers/in_listener/refused_connections}
  tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}
  $service: default/payments
  $call: 'destination||://default/payments:'
---
Listener/out-http|c1-eth0:
  name: out-http|c1-eth0
  address:
    socket_address: {address: 127.0.0.1, port_value: 15001, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  additional_addresses:
  - address:
      socket_address: {address: '::1', port_value: 15001, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  stat_prefix: out_http
  filter_chains: [{$ref: parts/filter-chains/out_http/http}]
  filter_chain_matcher:
    matcher_list:
      matchers:
      - predicate:
          single_predicate:
            input:
              name: alpn
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ApplicationProtocolInput
            value_match: {safe_regex: {google_re2: {}, regex: .+}}
        on_match:
          action: {name: http, typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: http}}
  listener_filters:
  - name: envoy.filters.listener.original_dst
    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.listener.original_dst.v3.OriginalDst}
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.listener.dynamic_modules.v3.DynamicModuleListenerFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-client
  - name: envoy.filters.listener.http_inspector
    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.listener.http_inspector.v3.HttpInspector}
  listener_filters_timeout: 180s
  freebind: true
  traffic_direction: OUTBOUND
  access_log:
  - name: envoy.access_loggers.stats
    filter: {$ref: parts/log-filters/out_http_listener/refused_connections}
    typed_config: {$ref: parts/loggers/out_http_listener/refused_connections}
  - name: envoy.access_loggers.stdout
    filter: {$ref: parts/log-filters/out_http_listener/stdout}
    typed_config: {$ref: parts/loggers/out_http_listener/stdout}
  - name: envoy.access_loggers.stats
    filter: {$ref: parts/log-filters/out_http_listener/refused_connections/silent client}
    typed_config: {$ref: parts/loggers/out_http_listener/refused_connections/silent client}
  - name: envoy.access_loggers.stdout
    filter: {$ref: parts/log-filters/out_http_listener/stdout/silent client}
    typed_config: {$ref: parts/loggers/out_http_listener/stdout/silent client}
  max_connections_to_accept_per_socket_event: 4
  $namespace: default
  $call: source|default/payments|%CLUSTER_METADATA(portolan:called)%
  $source: spiffe://td.test/ns/default/sa/payments
---
Listener/out-tcp|c1-eth0:
  name: out-tcp|c1-eth0
  address:
    socket_address: {address: 127.0.0.1, port_value: 15002, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  additional_addresses:
  - address:
      socket_address: {address: '::1', port_value: 15002, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  stat_prefix: out_tcp
  filter_chains: [{$ref: parts/filter-chains/out_tcp/tcp}]
  filter_chain_matcher:
    matcher_list:
      matchers:
      - predicate:
          single_predicate:
            input:
              name: address
              typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.DestinationIPInput}
            custom_match:
              name: ranges
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.input_matchers.ip.v3.Ip
                cidr_ranges: [{address_prefix: 198.18.0.0, prefix_len: 15}, {address_prefix: 'fd70:6f72:746f::', prefix_len: 64}]
                stat_prefix: vip_ranges
        on_match:
          action: {name: tcp, typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: tcp}}
  per_connection_buffer_limit_bytes: 131072
  listener_filters:
  - name: envoy.filters.listener.original_dst
    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.listener.original_dst.v3.OriginalDst}
  freebind: true
  socket_options:
  - {description: TCP_NOTSENT_LOWAT, level: "6", name: "25", int_value: "524288"}
  - {description: TCP_MAXSEG, level: "6", name: "2", int_value: "1460"}
  traffic_direction: OUTBOUND
  max_connections_to_accept_per_socket_event: 4
  tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|http:
  name: access|c1-eth0|8080|td.test|http
  typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC}
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|limit:
  name: access|c1-eth0|8080|td.test|limit
  typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
