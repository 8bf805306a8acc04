Cluster/app|c1-eth0|8080: {$ref: pod-single/Cluster/app|c1-eth0|8080}
---
Listener/in|c1-eth0:
  $ref: pod-single/Listener/in|c1-eth0
  filter_chains:
  - $ref: parts/filter-chains/in/port|8080
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: http-server
    - $ref: parts/proxies/in_http
      typed_config:
        route_config:
          $ref: parts/route-tables/port|8080
          virtual_hosts:
          - name: own
            domains: [payments.shop.aether.internal, 'payments.shop.aether.internal:8080']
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
            - match:
                prefix: /
                headers:
                - {name: x-portolan-request, string_match: {safe_regex: {regex: 'HTTP/1\.1\|(GET|HEAD|OPTIONS)\|0?'}}}
              route:
                cluster: app|c1-eth0|8080
                timeout: 0s
                retry_policy:
                  retry_on: retriable-headers
                  num_retries: 1
                  retry_back_off: {base_interval: 0.001s}
                  retriable_headers: [{name: x-portolan-unanswered, present_match: true}]
              request_headers_to_remove: [x-portolan-sni, x-portolan-request]
              response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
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
                headers:
                - name: x-portolan-sni
                  string_match: {exact: http.8080.payments.shop}
                  invert_match: true
                  treat_missing_header_as_empty: true
                - {name: ':authority', string_match: {suffix: .aether.internal, ignore_case: true}}
              direct_response:
                status: 421
                body: {inline_string: "portolan: this request is for another port or another service\n"}
              typed_per_filter_config:
                access|c1-eth0|8080|td.test|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
                access|c1-eth0|8080|td.test|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
              response_headers_to_add:
              - header: {key: x-portolan-reason, value: wrong port or service}
                append_action: OVERWRITE_IF_EXISTS_OR_ADD
              - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
            - match:
                prefix: /
                headers:
                - name: x-portolan-sni
                  string_match: {exact: http.8080.payments.shop}
                  invert_match: true
                  treat_missing_header_as_empty: true
                - {name: ':authority', string_match: {contains: '.aether.internal:', ignore_case: true}}
              direct_response:
                status: 421
                body: {inline_string: "portolan: this request is for another port or another service\n"}
              typed_per_filter_config:
                access|c1-eth0|8080|td.test|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
                access|c1-eth0|8080|td.test|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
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
            - match:
                prefix: /
                headers:
                - {name: x-portolan-request, string_match: {safe_regex: {regex: 'HTTP/1\.1\|(GET|HEAD|OPTIONS)\|0?'}}}
              route:
                cluster: app|c1-eth0|8080
                timeout: 0s
                retry_policy:
                  retry_on: retriable-headers
                  num_retries: 1
                  retry_back_off: {base_interval: 0.001s}
                  retriable_headers: [{name: x-portolan-unanswered, present_match: true}]
              request_headers_to_remove: [x-portolan-sni, x-portolan-request]
              response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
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
        $namespace: shop
        $call: destination|%DOWNSTREAM_PEER_URI_SAN%|http://shop/payments:8080
    metadata: {filter_metadata: {portolan: {local: in|c1-eth0|shop/payments|}}}
    transport_socket:
      $ref: parts/listener-tls/in
      typed_config:
        common_tls_context:
          tls_certificate_sds_secret_configs:
          - name: in|spiffe://td.test/ns/shop/sa/payments
            sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}
  - $ref: parts/filter-chains/in/unknown
    metadata: {filter_metadata: {portolan: {local: in|c1-eth0|shop/payments|}}}
    transport_socket:
      $ref: parts/listener-tls/in
      typed_config:
        common_tls_context:
          tls_certificate_sds_secret_configs:
          - name: in|spiffe://td.test/ns/shop/sa/payments
            sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}
  filter_chain_matcher:
    matcher_tree:
      exact_match_map:
        map:
          http.8080.payments.shop:
            action:
              name: port|8080
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|8080}
          http.8080.payments.default: null
  $service: shop/payments
  $call: 'destination||://shop/payments:'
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
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/shop/sa/payments'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/shop/sa/payments'}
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
                - {name: call, value_format: 'source|shop/payments|%DYNAMIC_METADATA(portolan:routed)%'}
                - {name: backend, value_format: '%METADATA(CLUSTER:portolan:called)%'}
              value_fixed: "1"
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/sent_by_pod}
          typed_config: {$ref: parts/loggers/out_http/sent_by_pod}
        - name: envoy.access_loggers.http_grpc
          filter: {$ref: parts/log-filters/out_http/records}
          typed_config: {$ref: parts/loggers/in_http/records}
        $namespace: shop
        $call: source|shop/payments|%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%
        $source: spiffe://td.test/ns/shop/sa/payments
    metadata: {filter_metadata: {portolan: {local: out|c1-eth0|shop/payments|}}}
  $namespace: shop
  $call: source|shop/payments|%CLUSTER_METADATA(portolan:called)%
  $source: spiffe://td.test/ns/shop/sa/payments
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
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/shop/sa/payments'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/shop/sa/payments'}
          shared_with_upstream: ONCE
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.tcp_proxy.cluster
          format_string: {text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_ADDRESS%'}}
    - $ref: parts/proxies/out_tcp
      typed_config:
        $namespace: shop
        $call: source|shop/payments|%CLUSTER_METADATA(portolan:called)%
        $source: spiffe://td.test/ns/shop/sa/payments
    metadata: {filter_metadata: {portolan: {local: out|c1-eth0|shop/payments|}}}
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|http: {$ref: pod-single/TypedExtensionConfig/access|c1-eth0|8080|td.test|http}
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|limit: {$ref: pod-single/TypedExtensionConfig/access|c1-eth0|8080|td.test|limit}
