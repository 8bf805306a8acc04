in_http:
  name: envoy.filters.network.http_connection_manager
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
    stat_prefix: in_http
    route_config: {$ref: parts/route-tables/port|8080}
    http_filters:
    - name: access|c1-eth0|8080|td.test|http
      config_discovery:
        config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
        type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
    - name: access|c1-eth0|8080|td.test|limit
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
        dynamic_stats: true
        suppress_envoy_headers: true
    common_http_protocol_options: {idle_timeout: 3600s, max_headers_count: 1000}
    http_protocol_options: {$ref: parts/http-options/in_http/http_protocol_options}
    http2_protocol_options: {$ref: parts/http-options/in_http/http2_protocol_options}
    server_header_transformation: PASS_THROUGH
    max_request_headers_kb: 256
    stream_idle_timeout: 0s
    stream_flush_timeout: 0s
    delayed_close_timeout: 1s
    access_log:
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/in_http/requests}
      typed_config: {$ref: parts/loggers/in_http/requests}
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/in_http/failed_requests}
      typed_config: {$ref: parts/loggers/in_http/failed_requests}
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/in_http/received_by_pod}
      typed_config: {$ref: parts/loggers/in_http/received_by_pod}
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/in_http/access_refused}
      typed_config: {$ref: parts/loggers/in_http/access_refused}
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
      typed_config: {$ref: parts/loggers/in_http/open calls}
    access_log_options: {access_log_flush_interval: 10s}
    use_remote_address: false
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
            header: {key: x-portolan-sni, value: '%REQUESTED_SERVER_NAME%'}
            append_action: OVERWRITE_IF_EXISTS_OR_ADD
        - append:
            header:
              key: x-portolan-request
              value: '%PROTOCOL%|%REQ(:METHOD)%|%REQ(CONTENT-LENGTH)%%REQ(TRANSFER-ENCODING)%%REQ(UPGRADE)%'
            append_action: OVERWRITE_IF_EXISTS_OR_ADD
        - {append: {header: {key: connection, value: '%REQ(TRANSFER-ENCODING)%'}}}
    skip_xff_append: true
    generate_request_id: false
    preserve_external_request_id: true
    forward_client_cert_details: SANITIZE_SET
    set_current_client_cert_details: {uri: true}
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
    local_reply_config: {$ref: parts/local-replies/in_http}
    strip_trailing_host_dot: true
    $namespace: default
    $call: destination|%DOWNSTREAM_PEER_URI_SAN%|http://default/payments:8080
    $pod_call: destination||http://:8080
---
out_http:
  name: envoy.filters.network.http_connection_manager
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
    stat_prefix: out_http
    rds:
      config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
      route_config_name: routes|http
    http_filters:
    - name: envoy.filters.http.lua
      typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua}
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
    common_http_protocol_options: {idle_timeout: 3600s, max_headers_count: 1000}
    http_protocol_options: {$ref: parts/http-options/out_http/http_protocol_options}
    http2_protocol_options: {$ref: parts/http-options/in_http/http2_protocol_options}
    server_header_transformation: PASS_THROUGH
    max_request_headers_kb: 256
    stream_idle_timeout: 0s
    stream_flush_timeout: 0s
    delayed_close_timeout: 0s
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
      typed_config: {$ref: parts/loggers/out_http/forwarded_requests}
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/out_http/sent_by_pod}
      typed_config: {$ref: parts/loggers/out_http/sent_by_pod}
    - name: envoy.access_loggers.http_grpc
      filter: {$ref: parts/log-filters/out_http/records}
      typed_config: {$ref: parts/loggers/in_http/records}
    use_remote_address: false
    early_header_mutation_extensions:
    - name: envoy.http.early_header_mutation.header_mutation
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
        mutations:
        - {remove_on_match: {key_matcher: {prefix: x-portolan-}}}
        - append:
            header: {key: x-portolan-destination, value: 'http://%DOWNSTREAM_LOCAL_ADDRESS%'}
            append_action: OVERWRITE_IF_EXISTS_OR_ADD
        - {append: {header: {key: connection, value: '%REQ(TRANSFER-ENCODING)%'}}}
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
    local_reply_config: {$ref: parts/local-replies/out_http}
    strip_trailing_host_dot: true
    $namespace: default
    $call: source|default/payments|%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%
    $source: spiffe://td.test/ns/default/sa/payments
    $pod_call: source||
---
out_tcp:
  name: envoy.filters.network.tcp_proxy
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
    stat_prefix: out_tcp
    cluster: no|cluster
    on_demand:
      odcds_config:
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
    idle_timeout: 0s
    access_log:
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/out_tcp/open_connections}
      typed_config: {$ref: parts/loggers/out_tcp/open_connections}
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/out_tcp/connections}
      typed_config: {$ref: parts/loggers/out_tcp/connections}
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/out_tcp/refused_connections}
      typed_config: {$ref: parts/loggers/out_tcp/refused_connections}
    - name: envoy.access_loggers.stdout
      filter: {$ref: parts/log-filters/out_tcp/stdout}
      typed_config: {$ref: parts/loggers/out_tcp/stdout}
    - name: envoy.access_loggers.tcp_grpc
      filter: {$ref: parts/log-filters/out_tcp/records}
      typed_config: {$ref: parts/loggers/out_tcp/records}
    max_connect_attempts: 10
    backoff_options: {base_interval: 0.005s, max_interval: 0.050s}
    access_log_options: {flush_access_log_on_connected: true}
    $namespace: default
    $call: source|default/payments|%CLUSTER_METADATA(portolan:called)%
    $source: spiffe://td.test/ns/default/sa/payments
---
in_tcp:
  name: envoy.filters.network.tcp_proxy
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
    stat_prefix: in_tcp
    cluster: no|cluster
    idle_timeout: 0s
    access_log:
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/in_tcp/connections}
      typed_config: {$ref: parts/loggers/out_tcp/connections}
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/in_tcp/access_refused}
      typed_config: {$ref: parts/loggers/in_http/access_refused}
    - name: envoy.access_loggers.tcp_grpc
      filter: {$ref: parts/log-filters/in_tcp/records}
      typed_config: {$ref: parts/loggers/out_tcp/records}
    - name: envoy.access_loggers.tcp_grpc
      filter: {$ref: parts/log-filters/in_http/open calls}
      typed_config: {$ref: parts/loggers/in_tcp/open calls}
    access_log_options: {access_log_flush_interval: 10s}
    upstream_connect_mode: ON_DOWNSTREAM_TLS_HANDSHAKE
    max_early_data_bytes: 0
    $namespace: default
    $call: destination|%DOWNSTREAM_PEER_URI_SAN%|tcp://default/db:5432
---
ingress_http:
  name: envoy.filters.network.http_connection_manager
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
    stat_prefix: ingress_http
    rds:
      config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
      route_config_name: routes|ingress|mesh-b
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
    common_http_protocol_options: {idle_timeout: 3600s, max_headers_count: 1000}
    http_protocol_options: {$ref: parts/http-options/in_http/http_protocol_options}
    http2_protocol_options: {$ref: parts/http-options/in_http/http2_protocol_options}
    server_header_transformation: PASS_THROUGH
    max_request_headers_kb: 256
    stream_idle_timeout: 0s
    stream_flush_timeout: 0s
    delayed_close_timeout: 0s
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
    use_remote_address: false
    early_header_mutation_extensions:
    - name: envoy.http.early_header_mutation.header_mutation
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.http.early_header_mutation.header_mutation.v3.HeaderMutation
        mutations:
        - {remove_on_match: {key_matcher: {prefix: x-portolan-}}}
        - append:
            header: {key: x-portolan-destination, value: '%DOWNSTREAM_LOCAL_ADDRESS%'}
            append_action: OVERWRITE_IF_EXISTS_OR_ADD
        - {append: {header: {key: connection, value: '%REQ(TRANSFER-ENCODING)%'}}}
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
    local_reply_config: {$ref: parts/local-replies/out_http}
    strip_trailing_host_dot: true
    $namespace: portolan-system
    $call: source|portolan-system/portolan-ingress|%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%
    $source: spiffe://td.test/ns/portolan-system/sa/portolan-ingress
---
ingress_tcp:
  name: envoy.filters.network.tcp_proxy
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
    stat_prefix: ingress_tcp
    cluster: export|5432.payments.default
    on_demand:
      odcds_config:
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
    idle_timeout: 0s
    access_log:
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/out_tcp/open_connections}
      typed_config: {$ref: parts/loggers/out_tcp/open_connections}
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/out_tcp/connections}
      typed_config: {$ref: parts/loggers/out_tcp/connections}
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/out_tcp/refused_connections}
      typed_config: {$ref: parts/loggers/out_tcp/refused_connections}
    - name: envoy.access_loggers.stdout
      filter: {$ref: parts/log-filters/out_tcp/stdout}
      typed_config: {$ref: parts/loggers/out_tcp/stdout}
    max_connect_attempts: 10
    access_log_options: {flush_access_log_on_connected: true}
    $namespace: portolan-system
    $call: source|portolan-system/portolan-ingress|%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%
    $source: spiffe://td.test/ns/portolan-system/sa/portolan-ingress
---
mirror:
  name: envoy.filters.network.http_connection_manager
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
    stat_prefix: mirror
    route_config: {$ref: parts/route-tables/mirror|http}
    http_filters:
    - name: envoy.filters.http.buffer
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.http.buffer.v3.Buffer
        max_request_bytes: 262144
    - name: envoy.filters.http.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.http.set_filter_state.v3.Config
        on_request_headers:
        - object_key: envoy.tls.certificate_mappers.on_demand_secret
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: '%REQ(x-portolan-identity)%'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: '%REQ(x-portolan-netns)%'}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string: {text_format_source: {inline_string: '%REQ(x-portolan-netns)% %REQ(x-portolan-identity)%'}}
          shared_with_upstream: ONCE
        - object_key: portolan.forwarded_for
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: '%REQ(x-portolan-forwarded-for)%'}, omit_empty_values: true}
          skip_if_empty: true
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
    - name: envoy.filters.http.router
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.http.router.v3.Router
        dynamic_stats: false
        suppress_envoy_headers: true
    common_http_protocol_options: {idle_timeout: 3600s, max_headers_count: 1000}
    http_protocol_options: {$ref: parts/http-options/in_http/http_protocol_options}
    http2_protocol_options: {$ref: parts/http-options/in_http/http2_protocol_options}
    server_header_transformation: PASS_THROUGH
    max_request_headers_kb: 256
    stream_idle_timeout: 0s
    stream_flush_timeout: 0s
    request_timeout: 10s
    delayed_close_timeout: 0s
    access_log:
    - name: envoy.access_loggers.stats
      filter: {$ref: parts/log-filters/mirror/too_large}
      typed_config: {$ref: parts/loggers/mirror/too_large}
    use_remote_address: false
    skip_xff_append: true
    generate_request_id: false
    preserve_external_request_id: true
    proxy_100_continue: true
    normalize_path: false
    path_with_escaped_slashes_action: KEEP_UNCHANGED
    $namespace: ""
