in/port|8080:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-server
  - {$ref: parts/proxies/in_http}
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|, port: "8080"}}}
  transport_socket: {$ref: parts/listener-tls/in}
  transport_socket_connect_timeout: 10s
  name: port|8080
---
in/unknown:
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
      route_config: {$ref: parts/route-tables/unknown}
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
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
  transport_socket: {$ref: parts/listener-tls/in}
  transport_socket_connect_timeout: 10s
  name: unknown
---
out_http/http:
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
  - {$ref: parts/proxies/out_http}
  metadata: {filter_metadata: {portolan: {local: out|c1-eth0|default/payments|}}}
  transport_socket: {$ref: parts/listener-tls/out_http}
  name: http
---
out_tcp/tcp:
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
  - name: envoy.filters.network.set_filter_state
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
      on_new_connection:
      - object_key: envoy.tcp_proxy.cluster
        format_string: {text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_ADDRESS%'}}
  - {$ref: parts/proxies/out_tcp}
  metadata: {filter_metadata: {portolan: {local: out|c1-eth0|default/payments|}}}
  transport_socket: {$ref: parts/listener-tls/out_tcp}
  name: tcp
---
in/port|9090:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-server
  - $ref: parts/proxies/in_http
    typed_config:
      route_config: {$ref: parts/route-tables/port|9090}
      http_filters:
      - name: access|c1-eth0|9090|td.test|http
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
      - name: access|c1-eth0|9090|td.test|limit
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
      $call: destination|%DOWNSTREAM_PEER_URI_SAN%|h2://default/payments:9090
      $pod_call: destination||http://:9090
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|, port: "9090"}}}
  transport_socket: {$ref: parts/listener-tls/in}
  transport_socket_connect_timeout: 10s
  name: port|9090
---
in/port|5432:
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
  - {$ref: parts/proxies/in_tcp}
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/db|, port: "5432"}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        tls_certificate_sds_secret_configs:
        - name: in|spiffe://td.test/ns/default/sa/db
          sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}
        alpn_protocols: null
  transport_socket_connect_timeout: 10s
  name: port|5432
---
in/export|mesh-b|5432|td.mesh-b|tcp:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-b/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
  - name: access|c1-eth0|5432|td.mesh-b|tcp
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
    typed_config: {$call: 'destination|%CEL(connection.uri_san_peer_certificate):588%|tcp://default/payments:5432'}
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|, port: "5432"}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-b/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
        alpn_protocols: null
  transport_socket_connect_timeout: 10s
  name: export|mesh-b|5432|td.mesh-b|tcp
---
in/export|mesh-b|8080|td.mesh-b|http:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-b/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
  - $ref: parts/proxies/in_http
    typed_config:
      route_config:
        $ref: parts/route-tables/port|8080
        virtual_hosts:
        - name: own
          domains:
          - payments.aether.internal
          - payments.aether.internal:*
          - payments.default.aether.internal
          - payments.default.aether.internal:*
          - p8080.payments.default.aether.internal
          - p8080.payments.default.aether.internal:*
          routes:
          - match:
              prefix: /
              headers:
              - {name: upgrade, present_match: true}
              - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
            direct_response:
              status: 501
              body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
            route:
              cluster: app|c1-eth0|8080
              timeout: 0s
              retry_policy:
                retry_on: refused-stream
                num_retries: 100
                retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
            request_body_buffer_limit: "1048576"
          - match: {prefix: /}
            route: {cluster: app|c1-eth0|8080, timeout: 0s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
        - name: other
          domains: ['*']
          routes:
          - match:
              prefix: /
              headers: [{name: ':authority', string_match: {suffix: .aether.internal, ignore_case: true}}]
            direct_response:
              status: 421
              body: {inline_string: "portolan: this request is for another port or another service\n"}
            typed_per_filter_config:
              access|c1-eth0|8080|td.mesh-b|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
              access|c1-eth0|8080|td.mesh-b|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: wrong port or service}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
            - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
          - match:
              prefix: /
              headers: [{name: ':authority', string_match: {contains: '.aether.internal:', ignore_case: true}}]
            direct_response:
              status: 421
              body: {inline_string: "portolan: this request is for another port or another service\n"}
            typed_per_filter_config:
              access|c1-eth0|8080|td.mesh-b|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
              access|c1-eth0|8080|td.mesh-b|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: wrong port or service}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
            - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
          - match:
              prefix: /
              headers:
              - {name: upgrade, present_match: true}
              - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
            direct_response:
              status: 501
              body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
            route:
              cluster: app|c1-eth0|8080
              timeout: 0s
              retry_policy:
                retry_on: refused-stream
                num_retries: 100
                retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
            request_body_buffer_limit: "1048576"
          - match: {prefix: /}
            route: {cluster: app|c1-eth0|8080, timeout: 0s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      http_filters:
      - name: access|c1-eth0|8080|td.mesh-b|gate
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          default_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite]
      - name: access|c1-eth0|8080|td.mesh-b|http
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
      - name: access|c1-eth0|8080|td.mesh-b|limit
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
      $call: destination|%CEL(connection.uri_san_peer_certificate):588%|http://default/payments:8080
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|, port: "8080"}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-b/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
  transport_socket_connect_timeout: 10s
  name: export|mesh-b|8080|td.mesh-b|http
---
in/export|mesh-b|9090|td.mesh-b|http:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-b/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
  - $ref: parts/proxies/in_http
    typed_config:
      route_config:
        $ref: parts/route-tables/port|9090
        virtual_hosts:
        - name: own
          domains:
          - payments.aether.internal
          - payments.aether.internal:*
          - payments.default.aether.internal
          - payments.default.aether.internal:*
          - p9090.payments.default.aether.internal
          - p9090.payments.default.aether.internal:*
          routes:
          - match:
              prefix: /
              headers:
              - {name: upgrade, present_match: true}
              - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
            direct_response:
              status: 501
              body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
            route:
              cluster: app|c1-eth0|9090
              timeout: 0s
              retry_policy:
                retry_on: refused-stream
                num_retries: 100
                retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
            request_body_buffer_limit: "1048576"
          - match: {prefix: /}
            route: {cluster: app|c1-eth0|9090, timeout: 0s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
        - name: other
          domains: ['*']
          routes:
          - match:
              prefix: /
              headers: [{name: ':authority', string_match: {suffix: .aether.internal, ignore_case: true}}]
            direct_response:
              status: 421
              body: {inline_string: "portolan: this request is for another port or another service\n"}
            typed_per_filter_config:
              access|c1-eth0|9090|td.mesh-b|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
              access|c1-eth0|9090|td.mesh-b|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: wrong port or service}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
            - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
          - match:
              prefix: /
              headers: [{name: ':authority', string_match: {contains: '.aether.internal:', ignore_case: true}}]
            direct_response:
              status: 421
              body: {inline_string: "portolan: this request is for another port or another service\n"}
            typed_per_filter_config:
              access|c1-eth0|9090|td.mesh-b|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
              access|c1-eth0|9090|td.mesh-b|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: wrong port or service}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
            - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
          - match:
              prefix: /
              headers:
              - {name: upgrade, present_match: true}
              - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
            direct_response:
              status: 501
              body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
            route:
              cluster: app|c1-eth0|9090
              timeout: 0s
              retry_policy:
                retry_on: refused-stream
                num_retries: 100
                retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
            request_body_buffer_limit: "1048576"
          - match: {prefix: /}
            route: {cluster: app|c1-eth0|9090, timeout: 0s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      http_filters:
      - name: access|c1-eth0|9090|td.mesh-b|gate
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          default_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite]
      - name: access|c1-eth0|9090|td.mesh-b|http
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
      - name: access|c1-eth0|9090|td.mesh-b|limit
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
      $call: destination|%CEL(connection.uri_san_peer_certificate):588%|h2://default/payments:9090
      $pod_call: destination||http://:9090
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|, port: "9090"}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-b/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
  transport_socket_connect_timeout: 10s
  name: export|mesh-b|9090|td.mesh-b|http
---
in/export|mesh-c|5432|td.mesh-c|tcp:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-c/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
  - name: access|c1-eth0|5432|td.mesh-c|tcp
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
    typed_config: {$call: 'destination|%CEL(connection.uri_san_peer_certificate):588%|tcp://default/payments:5432'}
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|, port: "5432"}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-c/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-c'}
        alpn_protocols: null
  transport_socket_connect_timeout: 10s
  name: export|mesh-c|5432|td.mesh-c|tcp
---
ingress/exports:
  filters:
  - name: envoy.filters.network.set_filter_state
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
      on_new_connection:
      - object_key: envoy.tcp_proxy.cluster
        format_string: {text_format_source: {inline_string: export|%REQUESTED_SERVER_NAME%}}
  - name: envoy.filters.network.tcp_proxy
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
      stat_prefix: ingress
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
      max_connect_attempts: 10
  transport_socket: {$ref: parts/listener-tls/ingress}
  name: exports
---
ingress_http/mesh-b|198.51.100.0/24:
  filter_chain_match: {source_prefix_ranges: [{address_prefix: 198.51.100.0, prefix_len: 24}]}
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-client
  - name: envoy.filters.network.set_filter_state
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
      on_new_connection:
      - object_key: envoy.tls.certificate_mappers.on_demand_secret
        factory_key: envoy.hashable_string
        format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/portolan-system/sa/portolan-ingress'}}
        shared_with_upstream: ONCE
  - {$ref: parts/proxies/ingress_http}
  transport_socket: {$ref: parts/listener-tls/out_http}
  name: mesh-b|198.51.100.0/24
---
ingress_http/mesh-b|2001:db8::/32:
  filter_chain_match: {source_prefix_ranges: [{address_prefix: '2001:db8::', prefix_len: 32}]}
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-client
  - name: envoy.filters.network.set_filter_state
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
      on_new_connection:
      - object_key: envoy.tls.certificate_mappers.on_demand_secret
        factory_key: envoy.hashable_string
        format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/portolan-system/sa/portolan-ingress'}}
        shared_with_upstream: ONCE
  - {$ref: parts/proxies/ingress_http}
  transport_socket: {$ref: parts/listener-tls/out_http}
  name: mesh-b|2001:db8::/32
---
ingress_http/mesh-c|192.0.2.1/32:
  filter_chain_match: {source_prefix_ranges: [{address_prefix: 192.0.2.1, prefix_len: 32}]}
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-client
  - name: envoy.filters.network.set_filter_state
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
      on_new_connection:
      - object_key: envoy.tls.certificate_mappers.on_demand_secret
        factory_key: envoy.hashable_string
        format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/portolan-system/sa/portolan-ingress'}}
        shared_with_upstream: ONCE
  - $ref: parts/proxies/ingress_http
    typed_config: {rds: {route_config_name: routes|ingress|mesh-c}}
  transport_socket: {$ref: parts/listener-tls/out_http}
  name: mesh-c|192.0.2.1/32
---
ingress_tcp/tcp|192.0.2.1/32:
  filter_chain_match: {source_prefix_ranges: [{address_prefix: 192.0.2.1, prefix_len: 32}]}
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
  - name: envoy.filters.network.set_filter_state
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
      on_new_connection:
      - object_key: envoy.tls.certificate_mappers.on_demand_secret
        factory_key: envoy.hashable_string
        format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/portolan-system/sa/portolan-ingress'}}
        shared_with_upstream: ONCE
  - {$ref: parts/proxies/ingress_tcp}
  transport_socket: {$ref: parts/listener-tls/out_tcp}
  name: tcp|192.0.2.1/32
---
ingress_tcp/tcp|198.51.100.0/24:
  filter_chain_match: {source_prefix_ranges: [{address_prefix: 198.51.100.0, prefix_len: 24}]}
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
  - name: envoy.filters.network.set_filter_state
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
      on_new_connection:
      - object_key: envoy.tls.certificate_mappers.on_demand_secret
        factory_key: envoy.hashable_string
        format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/portolan-system/sa/portolan-ingress'}}
        shared_with_upstream: ONCE
  - {$ref: parts/proxies/ingress_tcp}
  transport_socket: {$ref: parts/listener-tls/out_tcp}
  name: tcp|198.51.100.0/24
---
ingress_tcp/tcp|2001:db8::/32:
  filter_chain_match: {source_prefix_ranges: [{address_prefix: '2001:db8::', prefix_len: 32}]}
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
  - name: envoy.filters.network.set_filter_state
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
      on_new_connection:
      - object_key: envoy.tls.certificate_mappers.on_demand_secret
        factory_key: envoy.hashable_string
        format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/portolan-system/sa/portolan-ingress'}}
        shared_with_upstream: ONCE
  - {$ref: parts/proxies/ingress_tcp}
  transport_socket: {$ref: parts/listener-tls/out_tcp}
  name: tcp|2001:db8::/32
---
in/http:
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
        format_string:
          text_format_source: {inline_string: '%CEL(re.extract(connection.requested_server_name, ''^[0-9]+'', ''\\0''))%'}
      - object_key: envoy.network.transport_socket.original_dst_address
        format_string:
          text_format_source:
            inline_string: '%CEL(re.extract(destination.address, ''^.*:'', ''\\0''))%%FILTER_STATE(portolan.port:PLAIN)%'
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
        typed_config:
          $ref: parts/loggers/in_http/access_refused
          stats_scope: {max_counters: 256, sharing_name: denied_any_port|$service}
          counters:
          - stat:
              name: access_refused
              tags: [{name: call, value_format: $call}, {name: by_service, value_format: "true"}]
            value_fixed: "1"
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
        typed_config: {$ref: parts/loggers/in_http/open calls}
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
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
  transport_socket: {$ref: parts/listener-tls/in}
  transport_socket_connect_timeout: 10s
  name: http
---
in/tcp:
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
        format_string:
          text_format_source: {inline_string: '%CEL(re.extract(connection.requested_server_name, ''^[0-9]+'', ''\\0''))%'}
      - object_key: envoy.network.transport_socket.original_dst_address
        format_string:
          text_format_source:
            inline_string: '%CEL(re.extract(destination.address, ''^.*:'', ''\\0''))%%FILTER_STATE(portolan.port:PLAIN)%'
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
        typed_config: {$ref: parts/loggers/in_tcp/open calls}
      $call: destination|%DOWNSTREAM_PEER_URI_SAN%|tcp://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
      $service: default/payments
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
  transport_socket: {$ref: parts/listener-tls/in, typed_config: {common_tls_context: {alpn_protocols: null}}}
  transport_socket_connect_timeout: 10s
  name: tcp
---
in/export|mesh-b|5432.svc|td.mesh-b|http:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-b/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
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
        format_string: {text_format_source: {inline_string: "5432"}}
      - object_key: envoy.network.transport_socket.original_dst_address
        format_string: {text_format_source: {inline_string: '%CEL(re.extract(destination.address, ''^.*:'', ''\\0''))%5432'}}
  - $ref: parts/proxies/in_http
    typed_config:
      route_config:
        $ref: parts/route-tables/http
        virtual_hosts:
        - name: any
          domains: ['*']
          routes:
          - match:
              prefix: /
              headers:
              - {name: upgrade, present_match: true}
              - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
            direct_response:
              status: 501
              body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - match: {prefix: /, headers: [{name: ':authority', string_match: {exact: absent.invalid}}]}
            route:
              cluster: applications|http
              host_rewrite: '%FILTER_STATE(envoy.network.transport_socket.original_dst_address:PLAIN)%'
              timeout: 0s
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
          - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
            route:
              cluster: applications|http
              timeout: 0s
              retry_policy:
                retry_on: refused-stream
                num_retries: 100
                retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
            request_body_buffer_limit: "1048576"
          - match: {prefix: /}
            route: {cluster: applications|http, timeout: 0s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      http_filters:
      - name: access|c1-eth0|5432.svc|td.mesh-b|gate
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          default_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite]
      - name: access|c1-eth0|5432.svc|td.mesh-b|http
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
      - name: access|c1-eth0|5432.svc|td.mesh-b|limit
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
        typed_config:
          $ref: parts/loggers/in_http/access_service_refusals
          counters:
          - stat:
              name: access_service_refusals
              tags:
              - name: call
                value_format: 'destination|%CEL(connection.uri_san_peer_certificate):588%|http://default/payments:'
            value_fixed: "1"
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
      $call: destination|%CEL(connection.uri_san_peer_certificate):588%|http://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
      $service: default/payments
      $source: '%CEL(connection.uri_san_peer_certificate):588%'
      $pod_call: destination||http://:%FILTER_STATE(portolan.port:PLAIN)%
      strip_trailing_host_dot: null
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-b/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
  transport_socket_connect_timeout: 10s
  name: export|mesh-b|5432.svc|td.mesh-b|http
---
in/export|mesh-b|5432.svc|td.mesh-b|tcp:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-b/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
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
        format_string: {text_format_source: {inline_string: "5432"}}
      - object_key: envoy.network.transport_socket.original_dst_address
        format_string: {text_format_source: {inline_string: '%CEL(re.extract(destination.address, ''^.*:'', ''\\0''))%5432'}}
  - name: access|c1-eth0|5432.svc|td.mesh-b|tcp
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
        typed_config:
          $ref: parts/loggers/in_tcp/access_service_refusals
          counters:
          - stat:
              name: access_service_refusals
              tags:
              - name: call
                value_format: 'destination|%CEL(connection.uri_san_peer_certificate):588%|tcp://default/payments:'
            value_fixed: "1"
      - name: envoy.access_loggers.tcp_grpc
        filter: {$ref: parts/log-filters/in_tcp/records}
        typed_config: {$ref: parts/loggers/out_tcp/records}
      - name: envoy.access_loggers.tcp_grpc
        filter: {$ref: parts/log-filters/in_http/open calls}
        typed_config: {$ref: parts/loggers/in_tcp/open calls}
      $call: destination|%CEL(connection.uri_san_peer_certificate):588%|tcp://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
      $service: default/payments
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-b/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
        alpn_protocols: null
  transport_socket_connect_timeout: 10s
  name: export|mesh-b|5432.svc|td.mesh-b|tcp
---
in/export|mesh-b|8080.svc|td.mesh-b|http:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-b/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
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
        format_string: {text_format_source: {inline_string: "8080"}}
      - object_key: envoy.network.transport_socket.original_dst_address
        format_string: {text_format_source: {inline_string: '%CEL(re.extract(destination.address, ''^.*:'', ''\\0''))%8080'}}
  - $ref: parts/proxies/in_http
    typed_config:
      route_config:
        $ref: parts/route-tables/http
        virtual_hosts:
        - name: any
          domains: ['*']
          routes:
          - match:
              prefix: /
              headers:
              - {name: upgrade, present_match: true}
              - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
            direct_response:
              status: 501
              body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - match: {prefix: /, headers: [{name: ':authority', string_match: {exact: absent.invalid}}]}
            route:
              cluster: applications|http
              host_rewrite: '%FILTER_STATE(envoy.network.transport_socket.original_dst_address:PLAIN)%'
              timeout: 0s
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
          - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
            route:
              cluster: applications|http
              timeout: 0s
              retry_policy:
                retry_on: refused-stream
                num_retries: 100
                retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
            request_body_buffer_limit: "1048576"
          - match: {prefix: /}
            route: {cluster: applications|http, timeout: 0s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      http_filters:
      - name: access|c1-eth0|8080.svc|td.mesh-b|gate
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          default_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite]
      - name: access|c1-eth0|8080.svc|td.mesh-b|http
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
      - name: access|c1-eth0|8080.svc|td.mesh-b|limit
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
        typed_config:
          $ref: parts/loggers/in_http/access_service_refusals
          counters:
          - stat:
              name: access_service_refusals
              tags:
              - name: call
                value_format: 'destination|%CEL(connection.uri_san_peer_certificate):588%|http://default/payments:'
            value_fixed: "1"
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
      $call: destination|%CEL(connection.uri_san_peer_certificate):588%|http://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
      $service: default/payments
      $source: '%CEL(connection.uri_san_peer_certificate):588%'
      $pod_call: destination||http://:%FILTER_STATE(portolan.port:PLAIN)%
      strip_trailing_host_dot: null
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-b/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
  transport_socket_connect_timeout: 10s
  name: export|mesh-b|8080.svc|td.mesh-b|http
---
in/export|mesh-b|8080.svc|td.mesh-b|tcp:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-b/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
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
        format_string: {text_format_source: {inline_string: "8080"}}
      - object_key: envoy.network.transport_socket.original_dst_address
        format_string: {text_format_source: {inline_string: '%CEL(re.extract(destination.address, ''^.*:'', ''\\0''))%8080'}}
  - name: access|c1-eth0|8080.svc|td.mesh-b|tcp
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
        typed_config:
          $ref: parts/loggers/in_tcp/access_service_refusals
          counters:
          - stat:
              name: access_service_refusals
              tags:
              - name: call
                value_format: 'destination|%CEL(connection.uri_san_peer_certificate):588%|tcp://default/payments:'
            value_fixed: "1"
      - name: envoy.access_loggers.tcp_grpc
        filter: {$ref: parts/log-filters/in_tcp/records}
        typed_config: {$ref: parts/loggers/out_tcp/records}
      - name: envoy.access_loggers.tcp_grpc
        filter: {$ref: parts/log-filters/in_http/open calls}
        typed_config: {$ref: parts/loggers/in_tcp/open calls}
      $call: destination|%CEL(connection.uri_san_peer_certificate):588%|tcp://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
      $service: default/payments
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-b/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
        alpn_protocols: null
  transport_socket_connect_timeout: 10s
  name: export|mesh-b|8080.svc|td.mesh-b|tcp
---
in/export|mesh-b|8081.svc|td.mesh-b|http:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: http-server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-b/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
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
        format_string: {text_format_source: {inline_string: "8081"}}
      - object_key: envoy.network.transport_socket.original_dst_address
        format_string: {text_format_source: {inline_string: '%CEL(re.extract(destination.address, ''^.*:'', ''\\0''))%8081'}}
  - $ref: parts/proxies/in_http
    typed_config:
      route_config:
        $ref: parts/route-tables/http
        virtual_hosts:
        - name: any
          domains: ['*']
          routes:
          - match:
              prefix: /
              headers:
              - {name: upgrade, present_match: true}
              - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
            direct_response:
              status: 501
              body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
            response_headers_to_add:
            - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - match: {prefix: /, headers: [{name: ':authority', string_match: {exact: absent.invalid}}]}
            route:
              cluster: applications|http
              host_rewrite: '%FILTER_STATE(envoy.network.transport_socket.original_dst_address:PLAIN)%'
              timeout: 0s
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
          - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
            route:
              cluster: applications|http
              timeout: 0s
              retry_policy:
                retry_on: refused-stream
                num_retries: 100
                retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
            request_body_buffer_limit: "1048576"
          - match: {prefix: /}
            route: {cluster: applications|http, timeout: 0s}
            request_headers_to_remove: [x-portolan-sni, x-portolan-request]
            response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      http_filters:
      - name: access|c1-eth0|8081.svc|td.mesh-b|gate
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          default_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite]
      - name: access|c1-eth0|8081.svc|td.mesh-b|http
        config_discovery:
          config_source: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
          type_urls: [type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC]
      - name: access|c1-eth0|8081.svc|td.mesh-b|limit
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
        typed_config:
          $ref: parts/loggers/in_http/access_service_refusals
          counters:
          - stat:
              name: access_service_refusals
              tags:
              - name: call
                value_format: 'destination|%CEL(connection.uri_san_peer_certificate):588%|http://default/payments:'
            value_fixed: "1"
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
      $call: destination|%CEL(connection.uri_san_peer_certificate):588%|http://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
      $service: default/payments
      $source: '%CEL(connection.uri_san_peer_certificate):588%'
      $pod_call: destination||http://:%FILTER_STATE(portolan.port:PLAIN)%
      strip_trailing_host_dot: null
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-b/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
  transport_socket_connect_timeout: 10s
  name: export|mesh-b|8081.svc|td.mesh-b|http
---
in/export|mesh-b|8081.svc|td.mesh-b|tcp:
  filters:
  - name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
      dynamic_module_config: {name: portolan, do_not_close: true}
      filter_name: server
  - name: envoy.filters.network.rbac
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.filters.network.rbac.v3.RBAC
      matcher:
        matcher_list:
          matchers:
          - predicate:
              single_predicate:
                input:
                  name: uri_san
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                value_match: {safe_regex: {google_re2: {}, regex: 'spiffe://td\.mesh-b/[A-Za-z0-9._/-]+'}}
            on_match:
              action:
                name: one identity
                typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: one identity}
      stat_prefix: in_peer_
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
        format_string: {text_format_source: {inline_string: "8081"}}
      - object_key: envoy.network.transport_socket.original_dst_address
        format_string: {text_format_source: {inline_string: '%CEL(re.extract(destination.address, ''^.*:'', ''\\0''))%8081'}}
  - name: access|c1-eth0|8081.svc|td.mesh-b|tcp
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
        typed_config:
          $ref: parts/loggers/in_tcp/access_service_refusals
          counters:
          - stat:
              name: access_service_refusals
              tags:
              - name: call
                value_format: 'destination|%CEL(connection.uri_san_peer_certificate):588%|tcp://default/payments:'
            value_fixed: "1"
      - name: envoy.access_loggers.tcp_grpc
        filter: {$ref: parts/log-filters/in_tcp/records}
        typed_config: {$ref: parts/loggers/out_tcp/records}
      - name: envoy.access_loggers.tcp_grpc
        filter: {$ref: parts/log-filters/in_http/open calls}
        typed_config: {$ref: parts/loggers/in_tcp/open calls}
      $call: destination|%CEL(connection.uri_san_peer_certificate):588%|tcp://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
      $service: default/payments
  metadata: {filter_metadata: {portolan: {local: in|c1-eth0|default/payments|}}}
  transport_socket:
    $ref: parts/listener-tls/in
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.mesh-b/'}}]}
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
        alpn_protocols: null
  transport_socket_connect_timeout: 10s
  name: export|mesh-b|8081.svc|td.mesh-b|tcp
---
relay:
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
      cluster: relay|http
      idle_timeout: 0s
---
series: {}
---
mirror: {filters: [{$ref: parts/proxies/mirror}]}
