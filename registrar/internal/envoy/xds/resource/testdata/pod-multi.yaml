Cluster/app|c1-eth0|8080: {$ref: pod-single/Cluster/app|c1-eth0|8080}
---
Cluster/app|c1-eth0|9090: {$ref: pod-single-h2/Cluster/app|c1-eth0|9090}
---
Listener/in|c1-eth0:
  $ref: pod-single/Listener/in|c1-eth0
  filter_chains:
  - {$ref: parts/filter-chains/in/port|8080}
  - {$ref: parts/filter-chains/in/port|9090}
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
---
Listener/out-http|c1-eth0: {$ref: pod-single/Listener/out-http|c1-eth0}
---
Listener/out-tcp|c1-eth0: {$ref: pod-single/Listener/out-tcp|c1-eth0}
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|http: {$ref: pod-single/TypedExtensionConfig/access|c1-eth0|8080|td.test|http}
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|limit: {$ref: pod-single/TypedExtensionConfig/access|c1-eth0|8080|td.test|limit}
---
TypedExtensionConfig/access|c1-eth0|9090|td.test|http: {$ref: pod-single-h2/TypedExtensionConfig/access|c1-eth0|9090|td.test|http}
---
TypedExtensionConfig/access|c1-eth0|9090|td.test|limit: {$ref: pod-single-h2/TypedExtensionConfig/access|c1-eth0|9090|td.test|limit}
