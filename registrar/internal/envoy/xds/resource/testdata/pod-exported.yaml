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
            domains:
            - payments.aether.internal
            - payments.aether.internal:8080
            - payments.default.aether.internal
            - payments.default.aether.internal:8080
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
                  string_match: {exact: http.8080.payments.default}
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
                  string_match: {exact: http.8080.payments.default}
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
  - $ref: parts/filter-chains/in/port|9090
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: http-server
    - $ref: parts/proxies/in_http
      typed_config:
        route_config:
          $ref: parts/route-tables/port|9090
          virtual_hosts:
          - name: own
            domains:
            - payments.aether.internal
            - payments.aether.internal:9090
            - payments.default.aether.internal
            - payments.default.aether.internal:9090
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
                headers:
                - name: x-portolan-sni
                  string_match: {exact: http.9090.payments.default}
                  invert_match: true
                  treat_missing_header_as_empty: true
                - {name: ':authority', string_match: {suffix: .aether.internal, ignore_case: true}}
              direct_response:
                status: 421
                body: {inline_string: "portolan: this request is for another port or another service\n"}
              typed_per_filter_config:
                access|c1-eth0|9090|td.test|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
                access|c1-eth0|9090|td.test|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
              response_headers_to_add:
              - header: {key: x-portolan-reason, value: wrong port or service}
                append_action: OVERWRITE_IF_EXISTS_OR_ADD
              - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
            - match:
                prefix: /
                headers:
                - name: x-portolan-sni
                  string_match: {exact: http.9090.payments.default}
                  invert_match: true
                  treat_missing_header_as_empty: true
                - {name: ':authority', string_match: {contains: '.aether.internal:', ignore_case: true}}
              direct_response:
                status: 421
                body: {inline_string: "portolan: this request is for another port or another service\n"}
              typed_per_filter_config:
                access|c1-eth0|9090|td.test|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
                access|c1-eth0|9090|td.test|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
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
  - {$ref: parts/filter-chains/in/export|5432.payments.default.mesh-b.aether.internal}
  - {$ref: parts/filter-chains/in/export|5432.payments.default.mesh-c.aether.internal}
  - {$ref: parts/filter-chains/in/export|8080.payments.default.mesh-b.aether.internal}
  - {$ref: parts/filter-chains/in/unknown}
  filter_chain_matcher:
    matcher_tree:
      input:
        name: sni
        typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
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
              name: export|5432.payments.default.mesh-b.aether.internal
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|5432.payments.default.mesh-b.aether.internal
          5432.payments.default.mesh-c.aether.internal:
            action:
              name: export|5432.payments.default.mesh-c.aether.internal
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|5432.payments.default.mesh-c.aether.internal
          "8080":
            action:
              name: port|8080
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|8080}
          8080.payments.default.mesh-b.aether.internal:
            action:
              name: export|8080.payments.default.mesh-b.aether.internal
              typed_config:
                '@type': type.googleapis.com/google.protobuf.StringValue
                value: export|8080.payments.default.mesh-b.aether.internal
          "9090":
            action:
              name: port|9090
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|9090}
          http.8080.payments.default:
            action:
              name: port|8080
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|8080}
          http.9090.payments.default:
            action:
              name: port|9090
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|9090}
          p-5432:
            action:
              name: port|5432
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|5432}
          p-8080:
            action:
              name: port|8080
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: port|8080}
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
    matcher_list: null
