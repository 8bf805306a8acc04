Cluster/app|c1-eth0|5432:
  name: app|c1-eth0|5432
  alt_stat_name: app|c1-eth0|5432
  type: STATIC
  connect_timeout: 120s
  per_connection_buffer_limit_bytes: 131072
  load_assignment:
    cluster_name: app|c1-eth0|5432
    endpoints:
    - lb_endpoints:
      - endpoint:
          address: {socket_address: {address: 10.1.0.2, port_value: 5432}}
          additional_addresses: [{address: {socket_address: {address: 'fd00::2', port_value: 5432}}}]
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 1024
  upstream_bind_config:
    source_address: {address: 10.1.0.2, port_value: 0, network_namespace_filepath: /run/portolan/netns/c1-eth0}
    socket_options:
    - {description: IP_TTL, name: "2", int_value: "112", ip_version: SOCKET_IP_VERSION_IPV4}
    - {description: TCP_NOTSENT_LOWAT, level: "6", name: "25", int_value: "524288"}
    - {description: TCP_MAXSEG, level: "6", name: "2", int_value: "32000"}
    extra_source_addresses:
    - address: {address: 'fd00::2', port_value: 0, network_namespace_filepath: /run/portolan/netns/c1-eth0}
      socket_options:
        socket_options:
        - description: IPV6_UNICAST_HOPS
          level: "41"
          name: "16"
          int_value: "112"
          ip_version: SOCKET_IP_VERSION_IPV6
        - {description: TCP_NOTSENT_LOWAT, level: "6", name: "25", int_value: "524288"}
        - {description: TCP_MAXSEG, level: "6", name: "2", int_value: "32000"}
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Cluster/frames|app|c1-eth0|5432:
  name: frames|app|c1-eth0|5432
  alt_stat_name: app|c1-eth0|5432
  type: STATIC
  connect_timeout: 120s
  per_connection_buffer_limit_bytes: 131072
  load_assignment:
    cluster_name: app|c1-eth0|5432
    endpoints:
    - lb_endpoints:
      - endpoint:
          address: {socket_address: {address: 10.1.0.2, port_value: 5432}}
          additional_addresses: [{address: {socket_address: {address: 'fd00::2', port_value: 5432}}}]
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 1024
  upstream_bind_config:
    source_address: {address: 10.1.0.2, port_value: 0, network_namespace_filepath: /run/portolan/netns/c1-eth0}
    socket_options:
    - {description: TCP_NOTSENT_LOWAT, level: "6", name: "25", int_value: "524288"}
    - {description: TCP_MAXSEG, level: "6", name: "2", int_value: "32000"}
    extra_source_addresses:
    - address: {address: 'fd00::2', port_value: 0, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  transport_socket:
    name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
      dynamic_module_config: {name: portolan, do_not_close: true}
      transport_socket_name: server
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Listener/in|c1-eth0:
  $ref: pod-single/Listener/in|c1-eth0
  filter_chains:
  - {$ref: parts/filter-chains/in/port|5432}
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
    metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/db|}}}
    transport_socket:
      $ref: parts/listener-tls/in
      typed_config:
        common_tls_context:
          tls_certificate_sds_secret_configs:
          - name: in|spiffe://td.test/ns/default/sa/db
            sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}
  filter_chain_matcher:
    matcher_tree:
      exact_match_map:
        map:
          "5432":
            action:
              name: port|5432
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|5432}
          5432.db.default:
            action:
              name: port|5432
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|5432}
          p-5432:
            action:
              name: port|5432
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|5432}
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
                name: port|5432
                typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|5432}
  $service: default/db
  $call: 'destination||://default/db:'
---
Listener/out-http|c1-eth0:
  $ref: pod-single/Listener/out-http|c1-eth0
  filter_chains:
  - $ref: parts/filter-chains/out_http/http
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: http-client
    - name: envoy.filters.network.connection_limit
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit
        stat_prefix: out_http
        max_connections: "4294967295"
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.tls.certificate_mappers.on_demand_secret
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/db'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/default/sa/db'}
          shared_with_upstream: ONCE
    - $ref: parts/proxies/out_http
      typed_config:
        access_log:
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/requests}
          typed_config: {$ref: parts/loggers/in_http/requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/failed_requests}
          typed_config: {$ref: parts/loggers/out_http/failed_requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/refused_requests}
          typed_config: {$ref: parts/loggers/out_http/refused_requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/refused_unrouted_requests}
          typed_config: {$ref: parts/loggers/out_http/refused_unrouted_requests}
        - name: envoy.access_loggers.stdout
          filter: {$ref: parts/log-filters/out_http/stdout}
          typed_config: {$ref: parts/loggers/out_http/stdout}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/route_requests}
          typed_config: {$ref: parts/loggers/out_http/route_requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/route_requests}
          typed_config:
            $ref: parts/loggers/out_http/forwarded_requests
            counters:
            - stat:
                name: forwarded_requests
                tags:
                - {name: call, value_format: 'source|default/db|%DYNAMIC_METADATA(portolan:routed)%'}
                - {name: backend, value_format: '%METADATA(CLUSTER:portolan:called)%'}
              value_fixed: "1"
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/sent_by_pod}
          typed_config: {$ref: parts/loggers/out_http/sent_by_pod}
        - name: envoy.access_loggers.http_grpc
          filter: {$ref: parts/log-filters/out_http/records}
          typed_config: {$ref: parts/loggers/in_http/records}
        $call: source|default/db|%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%
        $source: spiffe://td.test/ns/default/sa/db
    metadata: {filter_metadata: {portolan: {local: out|c1-eth0|default/db|}}}
  $call: source|default/db|%CLUSTER_METADATA(portolan:called)%
  $source: spiffe://td.test/ns/default/sa/db
---
Listener/out-tcp|c1-eth0:
  $ref: pod-single/Listener/out-tcp|c1-eth0
  filter_chains:
  - $ref: parts/filter-chains/out_tcp/tcp
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: client
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: portolan.frames
          factory_key: envoy.hashable_string
          format_string: {text_format_source: {inline_string: "true"}}
          shared_with_upstream: ONCE
    - name: envoy.filters.network.connection_limit
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit
        stat_prefix: out_tcp
        max_connections: "4294967295"
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.tls.certificate_mappers.on_demand_secret
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/db'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/default/sa/db'}
          shared_with_upstream: ONCE
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.tcp_proxy.cluster
          format_string: {text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_ADDRESS%'}}
    - $ref: parts/proxies/out_tcp
      typed_config:
        $call: source|default/db|%CLUSTER_METADATA(portolan:called)%
        $source: spiffe://td.test/ns/default/sa/db
    metadata: {filter_metadata: {portolan: {local: out|c1-eth0|default/db|}}}
---
TypedExtensionConfig/access|c1-eth0|5432|td.test|tcp:
  name: access|c1-eth0|5432|td.test|tcp
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
    on_new_connection:
    - object_key: envoy.tcp_proxy.cluster
      format_string: {text_format_source: {inline_string: app|c1-eth0|5432}}
