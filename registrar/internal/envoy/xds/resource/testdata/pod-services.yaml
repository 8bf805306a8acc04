RouteConfiguration/routes|services:
  name: routes|services
  virtual_hosts:
  - name: '|absent'
    domains: [absent.invalid]
    routes:
    - match: {prefix: /}
      route:
        cluster_header: x-portolan-destination
        host_rewrite: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:host"},"DOWNSTREAM_LOCAL_ADDRESS"]})%'
        timeout: 0s
  - name: '|any'
    domains: ['*']
    routes:
    - match: {prefix: /, headers: [{name: trailer, present_match: true}]}
      route: {cluster_header: x-portolan-destination, timeout: 0s}
      typed_per_filter_config: {hold_trailers: {'@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute}}
    - match:
        prefix: /
        headers:
        - name: :method
          string_match: {exact: GET}
          invert_match: true
          treat_missing_header_as_empty: true
        - {name: content-length, present_match: false}
        - name: content-type
          string_match: {prefix: application/grpc}
          invert_match: true
          treat_missing_header_as_empty: true
      route: {cluster_header: x-portolan-destination, timeout: 0s}
      typed_per_filter_config: {hold_trailers: {'@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute}}
    - {match: {prefix: /}, route: {cluster_header: x-portolan-destination, timeout: 0s}}
  response_headers_to_remove: [x-portolan-not-delivered, x-portolan-outcome]
  request_headers_to_remove: [x-portolan-destination, x-portolan-subset]
  validate_clusters: false
---
Cluster/pods|tcp:
  transport_socket_matches:
  - name: frames|default
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        common_tls_context:
          tls_params: {tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3}
          custom_tls_certificate_selector:
            name: envoy.tls.certificate_selectors.on_demand_secret
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.cert_selectors.on_demand_secret.v3.Config
              config_source: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}
              certificate_mapper:
                name: envoy.tls.upstream_certificate_mappers.filter_state_override
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.cert_mappers.filter_state_override.v3.Config
                  default_value: no|identity
          combined_validation_context:
            default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.test/'}}]}
            validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
          alpn_protocols: ["portolan-frames\n"]
        max_session_keys: 0
  transport_socket_matcher:
    matcher_list:
      matchers:
      - predicate:
          single_predicate:
            input:
              name: listener
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.transport_socket.v3.FilterStateInput
                key: portolan.frames
            value_match: {exact: "true"}
        on_match:
          action:
            name: socket
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.transport_socket.v3.TransportSocketNameAction
              name: frames|default
  name: pods|tcp
  alt_stat_name: pods|tcp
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
    - {description: SO_MARK, level: "1", name: "36", int_value: "1886351988"}
    - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses: [{address: {address: '::', port_value: 0, network_namespace_filepath: /dev/null/netns}}]
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  original_dst_lb_config: {upstream_port_override: 15009}
  transport_socket:
    name: envoy.transport_sockets.tls
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
      common_tls_context:
        tls_params: {tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3}
        custom_tls_certificate_selector:
          name: envoy.tls.certificate_selectors.on_demand_secret
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.cert_selectors.on_demand_secret.v3.Config
            config_source: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}
            certificate_mapper:
              name: envoy.tls.upstream_certificate_mappers.filter_state_override
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.cert_mappers.filter_state_override.v3.Config
                default_value: no|identity
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.test/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
      max_session_keys: 0
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Cluster/applications|http:
  name: applications|http
  alt_stat_name: applications|http
  type: ORIGINAL_DST
  connect_timeout: 120s
  lb_policy: CLUSTER_PROVIDED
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
    source_address: {address: 0.0.0.0, port_value: 0, network_namespace_filepath: /dev/null/netns}
    socket_options: [{description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}]
    extra_source_addresses: [{address: {address: '::', port_value: 0, network_namespace_filepath: /dev/null/netns}}]
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  transport_socket:
    name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
      dynamic_module_config: {name: portolan, do_not_close: true}
      transport_socket_name: http-server
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
  connection_pool_per_downstream_connection: true
---
Cluster/applications|tcp:
  name: applications|tcp
  alt_stat_name: applications|tcp
  type: ORIGINAL_DST
  connect_timeout: 120s
  per_connection_buffer_limit_bytes: 131072
  lb_policy: CLUSTER_PROVIDED
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 1024
  upstream_bind_config:
    source_address: {address: 0.0.0.0, port_value: 0, network_namespace_filepath: /dev/null/netns}
    socket_options:
    - {description: IP_TTL, name: "2", int_value: "112", ip_version: SOCKET_IP_VERSION_IPV4}
    - {description: TCP_NOTSENT_LOWAT, level: "6", name: "25", int_value: "524288"}
    - {description: TCP_MAXSEG, level: "6", name: "2", int_value: "32000"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses:
    - address: {address: '::', port_value: 0, network_namespace_filepath: /dev/null/netns}
      socket_options:
        socket_options:
        - description: IPV6_UNICAST_HOPS
          level: "41"
          name: "16"
          int_value: "112"
          ip_version: SOCKET_IP_VERSION_IPV6
        - {description: TCP_NOTSENT_LOWAT, level: "6", name: "25", int_value: "524288"}
        - {description: TCP_MAXSEG, level: "6", name: "2", int_value: "32000"}
        - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Cluster/frames|applications|tcp:
  name: frames|applications|tcp
  alt_stat_name: applications|tcp
  type: ORIGINAL_DST
  connect_timeout: 120s
  per_connection_buffer_limit_bytes: 131072
  lb_policy: CLUSTER_PROVIDED
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 1024
  upstream_bind_config:
    source_address: {address: 0.0.0.0, port_value: 0, network_namespace_filepath: /dev/null/netns}
    socket_options:
    - {description: TCP_NOTSENT_LOWAT, level: "6", name: "25", int_value: "524288"}
    - {description: TCP_MAXSEG, level: "6", name: "2", int_value: "32000"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses: [{address: {address: '::', port_value: 0, network_namespace_filepath: /dev/null/netns}}]
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  transport_socket:
    name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
      dynamic_module_config: {name: portolan, do_not_close: true}
      transport_socket_name: server
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Listener/services-http|c1-eth0:
  name: services-http|c1-eth0
  address:
    socket_address: {address: 127.0.0.1, port_value: 15003, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  additional_addresses:
  - address:
      socket_address: {address: '::1', port_value: 15003, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  stat_prefix: out_http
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
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/payments'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/default/sa/payments'}
          shared_with_upstream: ONCE
    - $ref: parts/proxies/out_http
      typed_config:
        rds: {route_config_name: routes|services}
        http_filters:
        - name: hold_trailers
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
            default_source_code:
              inline_string: |2

                -- Envoy's on_demand filter stops waiting for a cluster when the request's trailers reach it, and the
                -- request then fails as if there were no registrar. This part keeps the trailers from that filter
                -- while it waits, which is until the router removes the mesh's header.
                --
                -- A script can stop at the trailers only by waiting for a call. This call never returns, and Envoy
                -- cancels it with the request. The script must not continue, because on_demand passes on the whole
                -- request, including the trailers, when it has its result.

                local routeRequest = envoy_on_request

                function envoy_on_request(request)
                  if routeRequest then routeRequest(request) end
                  if request:trailers() and request:headers():get("x-portolan-destination") then
                    request:httpCall("hold|trailers", {[":method"] = "GET", [":path"] = "/", [":authority"] = "hold.invalid"}, nil, 0)
                  end
                end
            shared_vm_id: hold_trailers
          disabled: true
        - name: portolan.new_cookie
          typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.set_filter_state.v3.Config}
          disabled: true
        - name: routed
          typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.set_metadata.v3.Config}
          disabled: true
        - name: envoy.filters.http.on_demand
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.on_demand.v3.OnDemand
            odcds:
              source:
                api_config_source:
                  api_type: DELTA_GRPC
                  transport_api_version: V3
                  grpc_services:
                  - envoy_grpc:
                      cluster_name: xds|registrar
                      authority: registrar
                      retry_policy: {retry_back_off: {base_interval: 0.050s, max_interval: 1s}}
                  set_node_on_first_message_only: true
                resource_api_version: V3
              timeout: 15s
        - name: portolan
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.dynamic_modules.v3.DynamicModuleFilter
            dynamic_module_config: {name: portolan, do_not_close: true}
            filter_name: http-client
        - name: envoy.filters.http.router
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
            dynamic_stats: false
            suppress_envoy_headers: true
        early_header_mutation_extensions:
        - name: envoy.http.early_header_mutation.header_mutation
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
            mutations:
            - {remove_on_match: {key_matcher: {prefix: x-portolan-}}}
            - append:
                header: {key: x-portolan-destination, value: service|http|%DOWNSTREAM_LOCAL_ADDRESS%}
                append_action: OVERWRITE_IF_EXISTS_OR_ADD
            - {append: {header: {key: connection, value: '%REQ(TRANSFER-ENCODING)%'}}}
        $call: source|default/payments|%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%%METADATA(UPSTREAM_HOST:portolan:tag)%
        strip_trailing_host_dot: null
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
  default_filter_chain:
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
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/payments'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/default/sa/payments'}
          shared_with_upstream: ONCE
        - object_key: envoy.tcp_proxy.cluster
          format_string: {text_format_source: {inline_string: service|tcp|%DOWNSTREAM_LOCAL_ADDRESS%}}
    - $ref: parts/proxies/out_tcp
      typed_config:
        $call: source|default/payments|%CLUSTER_METADATA(portolan:called)%%METADATA(UPSTREAM_HOST:portolan:tag)%
        backoff_options: null
    metadata: {filter_metadata: {portolan: {local: out|c1-eth0|default/payments|}}}
    transport_socket: {$ref: parts/listener-tls/out_tcp}
    name: tcp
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
    filter: {$ref: parts/log-filters/out_http_listener/refused_connections/silent client}
    typed_config: {$ref: parts/loggers/out_http_listener/refused_connections/silent client}
  - name: envoy.access_loggers.stdout
    filter: {$ref: parts/log-filters/out_http_listener/stdout/silent client}
    typed_config: {$ref: parts/loggers/out_http_listener/stdout/silent client}
  max_connections_to_accept_per_socket_event: 4
  tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}
  $namespace: default
  $call: source|default/payments|%CLUSTER_METADATA(portolan:called)%
  $source: spiffe://td.test/ns/default/sa/payments
---
Listener/services-tcp|c1-eth0:
  name: services-tcp|c1-eth0
  address:
    socket_address: {address: 127.0.0.1, port_value: 15004, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  additional_addresses:
  - address:
      socket_address: {address: '::1', port_value: 15004, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  stat_prefix: out_tcp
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
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/payments'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/default/sa/payments'}
          shared_with_upstream: ONCE
        - object_key: envoy.tcp_proxy.cluster
          format_string: {text_format_source: {inline_string: service|tcp|%DOWNSTREAM_LOCAL_ADDRESS%}}
    - $ref: parts/proxies/out_tcp
      typed_config:
        $call: source|default/payments|%CLUSTER_METADATA(portolan:called)%%METADATA(UPSTREAM_HOST:portolan:tag)%
        backoff_options: null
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
Listener/services-pod|c1-eth0:
  name: services-pod|c1-eth0
  address:
    socket_address: {address: 127.0.0.1, port_value: 15005, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  additional_addresses:
  - address:
      socket_address: {address: '::1', port_value: 15005, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  stat_prefix: out_tcp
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
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/payments'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/default/sa/payments'}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_server_name
          format_string:
            text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_PORT%.%DOWNSTREAM_LOCAL_ADDRESS_WITHOUT_PORT%'}
    - $ref: parts/proxies/out_tcp
      typed_config:
        cluster: pods|tcp
        access_log:
        - name: envoy.access_loggers.stats
          filter:
            $ref: parts/log-filters/out_tcp/open_connections
            and_filter:
              filters:
              - and_filter:
                  filters:
                  - {log_type_filter: {types: [TcpPeriodic]}}
                  - {duration_filter: {comparison: {op: LE, value: {default_value: 7800}}}}
              - extension_filter:
                  name: envoy.access_loggers.extension_filters.cel
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                    expression: has(upstream.local_address)
            extension_filter: null
          typed_config:
            $ref: parts/loggers/out_tcp/open_connections
            gauges:
            - stat: {name: open_connections, tags: [{name: call, value_format: $call}]}
              value_fixed: "1"
              add_subtract: {add_log_type: TcpPeriodic, sub_log_type: TcpConnectionEnd}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_tcp/connections}
          typed_config:
            $ref: parts/loggers/out_tcp/connections
            histograms:
            - stat:
                name: connection_duration
                tags:
                - name: call
                  value_format: 'source|default/payments|tcp://%UPSTREAM_PEER_URI_SAN%:%CEL((''portolan.response_bytes'' in filter_state ? filter_state[''portolan.response_bytes''] != b''0'' : response.size > 0) || has(upstream.local_address) && request.duration > duration(''4s'') ? destination.port : '''')%'
              unit: Milliseconds
              value_format: '%DURATION%'
            counters:
            - stat:
                name: connections
                tags:
                - name: call
                  value_format: 'source|default/payments|tcp://%UPSTREAM_PEER_URI_SAN%:%CEL((''portolan.response_bytes'' in filter_state ? filter_state[''portolan.response_bytes''] != b''0'' : response.size > 0) || has(upstream.local_address) && request.duration > duration(''4s'') ? destination.port : '''')%'
                - {name: code, value_format: '%RESPONSE_FLAGS%'}
              value_fixed: "1"
            - stat:
                name: connection_received_bytes
                tags:
                - name: call
                  value_format: 'source|default/payments|tcp://%UPSTREAM_PEER_URI_SAN%:%CEL((''portolan.response_bytes'' in filter_state ? filter_state[''portolan.response_bytes''] != b''0'' : response.size > 0) || has(upstream.local_address) && request.duration > duration(''4s'') ? destination.port : '''')%'
              value_format: '%COALESCE({"operators":[{"command":"FILTER_STATE","param":"portolan.request_bytes:PLAIN"},"BYTES_RECEIVED"]})%'
            - stat:
                name: connection_sent_bytes
                tags:
                - name: call
                  value_format: 'source|default/payments|tcp://%UPSTREAM_PEER_URI_SAN%:%CEL((''portolan.response_bytes'' in filter_state ? filter_state[''portolan.response_bytes''] != b''0'' : response.size > 0) || has(upstream.local_address) && request.duration > duration(''4s'') ? destination.port : '''')%'
              value_format: '%COALESCE({"operators":[{"command":"FILTER_STATE","param":"portolan.response_bytes:PLAIN"},"BYTES_SENT"]})%'
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_tcp/refused_connections}
          typed_config:
            $ref: parts/loggers/out_tcp/refused_connections
            counters:
            - stat:
                name: refused_connections
                tags:
                - {name: call, value_format: 'source|default/payments|tcp://%UPSTREAM_PEER_URI_SAN%:'}
                - {name: dialled, value_format: '%DOWNSTREAM_LOCAL_ADDRESS%'}
                - {name: reason, value_format: '%RESPONSE_FLAGS_LONG%'}
              value_fixed: "1"
        - name: envoy.access_loggers.stdout
          filter: {$ref: parts/log-filters/out_tcp/stdout}
          typed_config: {$ref: parts/loggers/out_tcp/stdout}
        - name: envoy.access_loggers.tcp_grpc
          filter: {$ref: parts/log-filters/out_tcp/records}
          typed_config: {$ref: parts/loggers/out_tcp/records}
        access_log_options: {access_log_flush_interval: 4s, flush_access_log_on_connected: null}
        $call: source|default/payments|tcp://%UPSTREAM_PEER_URI_SAN%:%DOWNSTREAM_LOCAL_PORT%
        on_demand: null
        max_connect_attempts: null
        backoff_options: null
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
Listener/services-in|c1-eth0:
  name: services-in|c1-eth0
  address:
    socket_address: {address: 10.1.0.2, port_value: 15009, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  additional_addresses:
  - address:
      socket_address: {address: 'fd00::2', port_value: 15009, network_namespace_filepath: /run/portolan/netns/c1-eth0}
  stat_prefix: in
  filter_chains: [{$ref: parts/filter-chains/in/http}, {$ref: parts/filter-chains/in/tcp}]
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
                    regex: ([1-9]\d{0,3}|[1-5]\d{4}|6[0-4]\d{3}|65[0-4]\d\d|655[0-2]\d|6553[0-5])\.(http\.)?(uid-c1-eth0|10\.1\.0\.2|fd00::2)
            - not_matcher:
                single_predicate:
                  input:
                    name: sni
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
                  value_match: {safe_regex: {google_re2: {}, regex: (15003|15004|15005|15008|15009|15053)\..*}}
        on_match:
          matcher:
            matcher_list:
              matchers:
              - predicate:
                  single_predicate:
                    input:
                      name: sni
                      typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
                    value_match: {safe_regex: {google_re2: {}, regex: (8080|\d+\.http)\..*}}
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
  - name: envoy.filters.listener.original_src
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.listener.original_src.v3.OriginalSrc
      mark: 1886351989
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
