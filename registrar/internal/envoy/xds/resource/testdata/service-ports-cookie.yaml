Cluster/service|http|10.96.0.10:80:
  $ref: service-ports/Cluster/service|http|10.96.0.10:80
  lb_policy: MAGLEV
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
      http_filters:
      - name: set_cookie
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.common.matching.v3.ExtensionWithMatcher
          xds_matcher:
            matcher_list:
              matchers:
              - predicate:
                  or_matcher:
                    predicate:
                    - single_predicate:
                        input:
                          name: cookie
                          typed_config:
                            '@type': type.googleapis.com/envoy.type.matcher.v3.HttpRequestHeaderMatchInput
                            header_name: cookie
                        value_match: {safe_regex: {google_re2: {}, regex: '(\C*; *)?route="?[^";]\C*'}}
                    - single_predicate:
                        input:
                          name: cookies
                          typed_config:
                            '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.FilterStateInput
                            key: portolan.cookies
                        value_match: {safe_regex: {google_re2: {}, regex: '(\C*; *)?route="?[^";]\C*'}}
                on_match:
                  action:
                    name: skip
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.common.matcher.action.v3.SkipFilter}
          extension_config:
            name: set_cookie
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.filters.http.header_mutation.v3.HeaderMutation
              mutations:
                response_mutations:
                - append:
                    header:
                      key: set-cookie
                      value: route=%COALESCE({"operators":[{"command":"FILTER_STATE","param":"portolan.new_cookie:PLAIN"},"UNIQUE_ID"]})%; Max-Age=28800; Path=/; HttpOnly
      - name: envoy.filters.http.upstream_codec
        typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.upstream_codec.v3.UpstreamCodec}
      hash_policy: [{cookie: {name: route}, terminal: true}, {filter_state: {key: portolan.new_cookie}}]
      retry_policy: {host_selection_retry_max_attempts: "200"}
  maglev_lb_config: {table_size: "65537"}
---
ClusterLoadAssignment/service|http|10.96.0.10:80:
  $ref: service-ports/ClusterLoadAssignment/service|http|10.96.0.10:80
  endpoints:
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.1.0.2, port_value: 15009}}, hostname: 8080.http.0b5e-1}
      health_status: HEALTHY
      metadata: {filter_metadata: {envoy.lb: {hash_key: 10.1.0.2}}}
      load_balancing_weight: 1
    - endpoint: {address: {socket_address: {address: 10.1.0.3, port_value: 15009}}, hostname: 8081.http.10.1.0.3}
      health_status: HEALTHY
      metadata: {filter_metadata: {envoy.lb: {hash_key: 10.1.0.3}}}
      load_balancing_weight: 1
    - endpoint: {address: {socket_address: {address: 10.1.0.4, port_value: 8080}}}
      health_status: HEALTHY
      metadata:
        filter_metadata:
          envoy.lb: {hash_key: 10.1.0.4}
          envoy.transport_socket_match: {plaintext: true}
          portolan: {tag: '|plaintext'}
      load_balancing_weight: 1
---
RouteConfiguration/routes|services:
  $ref: pod-services/RouteConfiguration/routes|services
  virtual_hosts:
  - name: '|cookies'
    domains: ['service|http|10.96.0.10:80']
    routes:
    - match: {prefix: /, headers: [{name: ':authority', string_match: {exact: absent.invalid}}]}
      route:
        cluster_header: x-portolan-destination
        host_rewrite: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:host"},"DOWNSTREAM_LOCAL_ADDRESS"]})%'
        timeout: 0s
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
    typed_per_filter_config:
      portolan.new_cookie:
        '@type': type.googleapis.com/envoy.extensions.filters.http.set_filter_state.v3.Config
        on_request_headers:
        - object_key: portolan.new_cookie
          factory_key: envoy.hashable_string
          format_string: {text_format_source: {inline_string: '%UNIQUE_ID%'}}
  - name: '|any'
    domains: ['*']
    routes:
    - match: {prefix: /, headers: [{name: ':authority', string_match: {exact: absent.invalid}}]}
      route:
        cluster_header: x-portolan-destination
        host_rewrite: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:host"},"DOWNSTREAM_LOCAL_ADDRESS"]})%'
        timeout: 0s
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
  vhost_header: x-portolan-destination
