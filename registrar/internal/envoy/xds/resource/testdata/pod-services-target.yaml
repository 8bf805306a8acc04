Cluster/relay|http:
  name: relay|http
  alt_stat_name: relay|http
  type: ORIGINAL_DST
  connect_timeout: 3s
  per_connection_buffer_limit_bytes: 131072
  lb_policy: CLUSTER_PROVIDED
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 1024
  typed_extension_protocol_options:
    envoy.extensions.upstreams.tcp.v3.TcpProtocolOptions:
      '@type': type.googleapis.com/envoy.extensions.upstreams.tcp.v3.TcpProtocolOptions
      idle_timeout: 5s
  upstream_bind_config:
    source_address: {address: 0.0.0.0, port_value: 0, network_namespace_filepath: /dev/null/netns}
    socket_options:
    - {description: IP_TTL, name: "2", int_value: "192", ip_version: SOCKET_IP_VERSION_IPV4}
    - {description: SO_MARK, level: "1", name: "36", int_value: "1886351992"}
    - {description: IP_FREEBIND, name: "15", int_value: "1"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses:
    - address: {address: '::', port_value: 0, network_namespace_filepath: /dev/null/netns}
      socket_options:
        socket_options:
        - description: IPV6_UNICAST_HOPS
          level: "41"
          name: "16"
          int_value: "192"
          ip_version: SOCKET_IP_VERSION_IPV6
        - {description: SO_MARK, level: "1", name: "36", int_value: "1886351992"}
        - {description: IP_FREEBIND, name: "15", int_value: "1"}
        - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Cluster/relay|tcp:
  name: relay|tcp
  alt_stat_name: relay|tcp
  type: ORIGINAL_DST
  connect_timeout: 3s
  per_connection_buffer_limit_bytes: 131072
  lb_policy: CLUSTER_PROVIDED
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 1024
  typed_extension_protocol_options:
    envoy.extensions.upstreams.tcp.v3.TcpProtocolOptions:
      '@type': type.googleapis.com/envoy.extensions.upstreams.tcp.v3.TcpProtocolOptions
      idle_timeout: 5s
  upstream_bind_config:
    source_address: {address: 0.0.0.0, port_value: 0, network_namespace_filepath: /dev/null/netns}
    socket_options:
    - {description: IP_TTL, name: "2", int_value: "192", ip_version: SOCKET_IP_VERSION_IPV4}
    - {description: SO_MARK, level: "1", name: "36", int_value: "1886351992"}
    - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses:
    - address: {address: '::', port_value: 0, network_namespace_filepath: /dev/null/netns}
      socket_options:
        socket_options:
        - description: IPV6_UNICAST_HOPS
          level: "41"
          name: "16"
          int_value: "192"
          ip_version: SOCKET_IP_VERSION_IPV6
        - {description: SO_MARK, level: "1", name: "36", int_value: "1886351992"}
        - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
        - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Cluster/pods|tcp:
  $ref: pod-services/Cluster/pods|tcp
  upstream_bind_config:
    socket_options:
    - {description: IP_TTL, name: "2", int_value: "192", ip_version: SOCKET_IP_VERSION_IPV4}
    - {description: SO_MARK, level: "1", name: "36", int_value: "1886351993"}
    - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses:
    - address: {address: '::', port_value: 0, network_namespace_filepath: /dev/null/netns}
      socket_options:
        socket_options:
        - description: IPV6_UNICAST_HOPS
          level: "41"
          name: "16"
          int_value: "192"
          ip_version: SOCKET_IP_VERSION_IPV6
        - {description: SO_MARK, level: "1", name: "36", int_value: "1886351993"}
        - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
        - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
  original_dst_lb_config: null
---
Cluster/applications|http: {$ref: pod-services/Cluster/applications|http}
---
Cluster/applications|tcp: {$ref: pod-services/Cluster/applications|tcp}
---
Cluster/frames|applications|tcp: {$ref: pod-services/Cluster/frames|applications|tcp}
---
Listener/relay|http:
  name: relay|http
  stat_prefix: relay
  filter_chains: [{$ref: parts/filter-chains/relay}]
  per_connection_buffer_limit_bytes: 131072
  listener_filters:
  - name: envoy.filters.listener.original_dst
    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.listener.original_dst.v3.OriginalDst}
  internal_listener: {}
---
Listener/relay|tcp:
  name: relay|tcp
  stat_prefix: relay
  filter_chains:
  - $ref: parts/filter-chains/relay
    filters:
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '%FILTER_STATE(envoy.network.upstream_bind_override.network_namespace:PLAIN)%'}
          shared_with_upstream: ONCE
    - name: envoy.filters.network.tcp_proxy
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
        stat_prefix: relay
        cluster: relay|tcp
        idle_timeout: 0s
  per_connection_buffer_limit_bytes: 131072
  listener_filters:
  - name: envoy.filters.listener.original_dst
    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.listener.original_dst.v3.OriginalDst}
  internal_listener: {}
---
Listener/services-marked|c1-eth0:
  name: services-marked|c1-eth0
  address:
    socket_address: {address: 10.1.0.2, port_value: 15007, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  additional_addresses:
  - address:
      socket_address: {address: 'fd00::2', port_value: 15007, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  stat_prefix: in
  filter_chains:
  - $ref: parts/filter-chains/in/http
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: http-server
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.hashable_string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.port
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_PORT%'}}
        - object_key: envoy.network.transport_socket.original_dst_address
          format_string: {text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_ADDRESS%'}}
    - $ref: parts/proxies/in_http
      typed_config:
        route_config: {$ref: parts/route-tables/http}
        http_filters:
        - name: access|c1-eth0|0|td.test|http
          config_discovery:
            config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
            type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
        - name: access|c1-eth0|0|td.test|limit
          config_discovery:
            config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
            default_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
            type_urls: [type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite]
        - name: portolan
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.dynamic_modules.v3.DynamicModuleFilter
            dynamic_module_config: {name: portolan, do_not_close: true}
            filter_name: http-server
        - name: envoy.filters.http.router
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
            dynamic_stats: false
            suppress_envoy_headers: true
        http_protocol_options: {$ref: parts/http-options/out_http/http_protocol_options}
        access_log:
        - name: envoy.access_loggers.stats
          filter:
            $ref: parts/log-filters/in_http/requests
            and_filter:
              filters:
              - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
              - and_filter:
                  filters:
                  - or_filter:
                      filters:
                      - {grpc_status_filter: {statuses: [PERMISSION_DENIED], exclude: true}}
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: '!response.code_details.startsWith(''rbac_access_denied'')'
                  - or_filter:
                      filters:
                      - {grpc_status_filter: {statuses: [UNAVAILABLE], exclude: true}}
                      - or_filter:
                          filters:
                          - {response_flag_filter: {flags: [RL, FI]}}
                          - and_filter: {filters: [{response_flag_filter: {flags: [DI]}}, {status_code_filter: {comparison: {value: {}}}}]}
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: has(upstream.local_address)
          typed_config: {$ref: parts/loggers/in_http/requests}
        - name: envoy.access_loggers.stats
          filter:
            $ref: parts/log-filters/in_http/failed_requests
            and_filter:
              filters:
              - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
              - and_filter:
                  filters:
                  - or_filter:
                      filters:
                      - {status_code_filter: {comparison: {op: GE, value: {default_value: 500}}}}
                      - {status_code_filter: {comparison: {value: {}}}}
                      - {response_flag_filter: {flags: [LR, UC, UPE, UR, UT, DPE, NR, FI]}}
                      - and_filter:
                          filters:
                          - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
                          - grpc_status_filter: {statuses: [UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS]}
                  - or_filter:
                      filters:
                      - {grpc_status_filter: {statuses: [UNAVAILABLE], exclude: true}}
                      - or_filter:
                          filters:
                          - {response_flag_filter: {flags: [RL, FI]}}
                          - and_filter: {filters: [{response_flag_filter: {flags: [DI]}}, {status_code_filter: {comparison: {value: {}}}}]}
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: has(upstream.local_address)
          typed_config: {$ref: parts/loggers/in_http/failed_requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_http/refused_requests}
          typed_config: {$ref: parts/loggers/in_http/refused_requests}
        - name: envoy.access_loggers.stdout
          filter: {$ref: parts/log-filters/in_http/stdout}
          typed_config: {$ref: parts/loggers/in_http/stdout}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_http/stopped_in_tcp_requests}
          typed_config: {$ref: parts/loggers/in_http/stopped_in_tcp_requests}
        - name: envoy.access_loggers.stats
          filter:
            $ref: parts/log-filters/in_http/received_by_pod
            and_filter:
              filters:
              - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
              - and_filter:
                  filters:
                  - runtime_filter:
                      runtime_key: portolan.count_by_pod
                      percent_sampled: {denominator: MILLION}
                      use_independent_randomness: true
                  - or_filter:
                      filters:
                      - or_filter:
                          filters:
                          - {response_flag_filter: {flags: [RL, FI]}}
                          - and_filter: {filters: [{response_flag_filter: {flags: [DI]}}, {status_code_filter: {comparison: {value: {}}}}]}
                      - extension_filter:
                          name: envoy.access_loggers.extension_filters.cel
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                            expression: has(upstream.local_address)
          typed_config: {$ref: parts/loggers/in_http/received_by_pod}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_http/received_by_pod/unreached}
          typed_config: {$ref: parts/loggers/in_http/received_by_pod/unreached}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_http/access_refused}
          typed_config: {$ref: parts/loggers/in_tcp/access_refused}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_http/access_refused}
          typed_config: {$ref: parts/loggers/in_http/access_service_refusals}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_http/access_dry_run_requests}
          typed_config: {$ref: parts/loggers/in_http/access_dry_run_requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_http/route_requests}
          typed_config: {$ref: parts/loggers/in_http/route_requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_http/route_requests/request entry}
          typed_config: {$ref: parts/loggers/in_http/route_requests/request entry}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_http/rate_limited_requests}
          typed_config: {$ref: parts/loggers/in_http/rate_limited_requests}
        - name: envoy.access_loggers.http_grpc
          filter: {$ref: parts/log-filters/in_http/records}
          typed_config: {$ref: parts/loggers/in_http/records}
        - name: envoy.access_loggers.http_grpc
          filter: {$ref: parts/log-filters/in_http/open calls}
          typed_config:
            $ref: parts/loggers/in_http/open calls
            common_config:
              custom_tags:
              - {tag: application, value: '%UPSTREAM_REMOTE_ADDRESS%'}
              - {tag: netns, value: '%FILTER_STATE(envoy.network.upstream_bind_override.network_namespace:PLAIN)%'}
              - {tag: socket, value: '%DOWNSTREAM_DIRECT_LOCAL_ADDRESS%'}
              - {tag: time, value: '%EMIT_TIME%'}
        early_header_mutation_extensions:
        - name: envoy.http.early_header_mutation.header_mutation
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
            mutations:
            - {remove_on_match: {key_matcher: {prefix: x-portolan-}}}
            - {remove: x-forwarded-client_cert}
            - {remove: x-forwarded_client-cert}
            - {remove: x-forwarded_client_cert}
            - {remove: x_forwarded-client-cert}
            - {remove: x_forwarded-client_cert}
            - {remove: x_forwarded_client-cert}
            - {remove: x_forwarded_client_cert}
            - append:
                header:
                  key: x-portolan-request
                  value: '%PROTOCOL%|%REQ(:METHOD)%|%REQ(CONTENT-LENGTH)%%REQ(TRANSFER-ENCODING)%%REQ(UPGRADE)%'
                append_action: OVERWRITE_IF_EXISTS_OR_ADD
            - {append: {header: {key: connection, value: '%REQ(TRANSFER-ENCODING)%'}}}
        $call: destination|%DOWNSTREAM_PEER_URI_SAN%|http://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
        $service: default/payments
        $source: '%DOWNSTREAM_PEER_URI_SAN%'
        $pod_call: destination||http://:%FILTER_STATE(portolan.port:PLAIN)%
        strip_trailing_host_dot: null
  - $ref: parts/filter-chains/in/tcp
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: server
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.hashable_string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.port
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_PORT%'}}
        - object_key: envoy.network.transport_socket.original_dst_address
          format_string: {text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_ADDRESS%'}}
    - name: access|c1-eth0|0|td.test|tcp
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
      typed_config:
        access_log:
        - name: envoy.access_loggers.stats
          filter:
            $ref: parts/log-filters/in_tcp/connections
            and_filter:
              filters:
              - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
              - extension_filter:
                  name: envoy.access_loggers.extension_filters.cel
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                    expression: has(upstream.local_address)
          typed_config: {$ref: parts/loggers/out_tcp/connections}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_tcp/refused_connections}
          typed_config: {$ref: parts/loggers/in_tcp/refused_connections}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_tcp/access_refused}
          typed_config: {$ref: parts/loggers/in_tcp/access_refused}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/in_tcp/access_refused}
          typed_config: {$ref: parts/loggers/in_tcp/access_service_refusals}
        - name: envoy.access_loggers.tcp_grpc
          filter: {$ref: parts/log-filters/in_tcp/records}
          typed_config: {$ref: parts/loggers/out_tcp/records}
        - name: envoy.access_loggers.tcp_grpc
          filter: {$ref: parts/log-filters/in_http/open calls}
          typed_config:
            $ref: parts/loggers/in_tcp/open calls
            common_config:
              custom_tags:
              - {tag: application, value: '%UPSTREAM_REMOTE_ADDRESS%'}
              - {tag: netns, value: '%FILTER_STATE(envoy.network.upstream_bind_override.network_namespace:PLAIN)%'}
              - {tag: socket, value: '%DOWNSTREAM_DIRECT_LOCAL_ADDRESS%'}
              - {tag: time, value: '%EMIT_TIME%'}
        $call: destination|%DOWNSTREAM_PEER_URI_SAN%|tcp://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
        $service: default/payments
  filter_chain_matcher:
    matcher_list:
      matchers:
      - predicate:
          and_matcher:
            predicate:
            - single_predicate:
                input:
                  name: sni
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
                value_match:
                  safe_regex:
                    google_re2: {}
                    regex: ([1-9]\d{0,3}|[1-5]\d{4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5])\.(http\.)?(replicas(\.[0-9a-f]+)*\.e3b0c442(\.[0-9a-f]+)*|uid-c1-eth0|10\.1\.0\.2|fd00::2)
            - not_matcher:
                single_predicate:
                  input:
                    name: port
                    typed_config:
                      '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.DestinationPortInput
                  value_match: {safe_regex: {google_re2: {}, regex: 15003|15004|15005|15007|15008|15009|15053}}
        on_match:
          matcher:
            matcher_list:
              matchers:
              - predicate:
                  or_matcher:
                    predicate:
                    - single_predicate:
                        input:
                          name: sni
                          typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
                        value_match: {safe_regex: {google_re2: {}, regex: \d+\.http\..*}}
                    - single_predicate:
                        input:
                          name: port
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.DestinationPortInput
                        value_match: {safe_regex: {google_re2: {}, regex: "8080"}}
                on_match:
                  action: {name: http, typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: http}}
            on_no_match:
              action: {name: tcp, typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: tcp}}
  per_connection_buffer_limit_bytes: 131072
  listener_filters:
  - name: envoy.filters.listener.tls_inspector
    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector}
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.listener.dynamic_modules.v3.DynamicModuleListenerFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: server
  - name: envoy.filters.listener.original_dst
    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.listener.original_dst.v3.OriginalDst}
  - name: envoy.filters.listener.original_src
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.listener.original_src.v3.OriginalSrc
      mark: 1886351989
  listener_filters_timeout: 10s
  freebind: true
  socket_options:
  - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
  - {description: IP_TTL, name: "2", int_value: "192", ip_version: SOCKET_IP_VERSION_IPV4}
  - description: IPV6_UNICAST_HOPS
    level: "41"
    name: "16"
    int_value: "192"
    ip_version: SOCKET_IP_VERSION_IPV6
  traffic_direction: INBOUND
  access_log:
  - name: envoy.access_loggers.stats
    filter: {$ref: parts/log-filters/in_listener/refused_connections}
    typed_config: {$ref: parts/loggers/in_listener/refused_connections}
  tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}
  $service: default/payments
  $call: 'destination||://default/payments:'
