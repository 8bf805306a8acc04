RouteConfiguration/routes|services:
  $ref: pod-services/RouteConfiguration/routes|services
  virtual_hosts:
  - name: service|http|10.96.0.10:80
    domains: ['service|http|10.96.0.10:80']
    routes:
    - name: shop/canary/0
      match:
        path_separated_prefix: /api
        runtime_fraction: {default_value: {numerator: 100000, denominator: MILLION}}
        headers: [{name: ':method', string_match: {exact: GET}}]
        query_parameters: [{name: id, string_match: {exact: "1"}}]
        filter_state:
        - key: envoy.tls.certificate_mappers.on_demand_secret
          string_match: {prefix: 'spiffe://td.test/ns/web/sa/'}
      direct_response:
        status: 500
        body:
          inline_string: |
            portolan: the route has no usable backend for this request; read the route's status
      metadata: {filter_metadata: {portolan: {retries: 2}}}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: route has no such backend}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - name: shop/canary/0
      match:
        path_separated_prefix: /api
        headers: [{name: ':method', string_match: {exact: GET}}]
        query_parameters: [{name: id, string_match: {exact: "1"}}]
        filter_state:
        - key: envoy.tls.certificate_mappers.on_demand_secret
          string_match: {prefix: 'spiffe://td.test/ns/web/sa/'}
      route:
        weighted_clusters:
          clusters:
          - name: service|backend|shop/v1:80|IPv4
            weight: 8864
            request_headers_to_add: [{header: {key: x-version, value: v1}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}]
            request_headers_to_remove: [x-old]
          - name: service|backend|shop/v2:80|IPv4
            weight: 1108
            request_headers_to_add: [{header: {key: x-version, value: v2}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}]
            request_headers_to_remove: [x-old]
        path_rewrite: /v2
        timeout: 9.100s
        retry_policy:
          retry_on: connect-failure,refused-stream,reset-before-request,retriable-headers,reset,retriable-status-codes
          num_retries: 2
          per_try_idle_timeout: 1s
          retry_host_predicate:
          - name: envoy.retry_host_predicates.previous_hosts
            typed_config: {'@type': type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate}
          host_selection_retry_max_attempts: "10"
          retriable_status_codes: [503]
          retry_back_off: {base_interval: 0.005s, max_interval: 0.050s}
          retriable_headers:
          - {name: x-portolan-not-delivered, string_match: {exact: "1"}}
          - {name: x-portolan-not-delivered, string_match: {contains: '{remote_refused_stream_reset'}}
          - {name: x-portolan-reason, string_match: {exact: connection ended without an answer}}
        request_mirror_policies:
        - cluster: mirror|http|shop
          runtime_fraction: {default_value: {numerator: 1000, denominator: MILLION}}
          disable_shadow_host_suffix_append: true
          request_headers_mutations:
          - {remove: x-portolan-destination}
          - append:
              header: {key: x-portolan-destination, value: 'service|backend|shop/v3:80|IPv4'}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - {remove: x-portolan-identity}
          - append:
              header:
                key: x-portolan-identity
                value: '%FILTER_STATE(envoy.tls.certificate_mappers.on_demand_secret:PLAIN)%'
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - {remove: x-portolan-netns}
          - append:
              header:
                key: x-portolan-netns
                value: '%FILTER_STATE(envoy.network.upstream_bind_override.network_namespace:PLAIN)%'
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - {remove: x-portolan-protocol}
          - append: {header: {key: x-portolan-protocol, value: '%PROTOCOL%'}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
          - {remove: x-portolan-forwarded-for}
          - append:
              header: {key: x-portolan-forwarded-for, value: '%REQ(x-forwarded-for)%'}
              append_action: OVERWRITE_IF_EXISTS_OR_ADD
          - append: {header: {key: x-portolan-owner, value: shop}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
      metadata: {filter_metadata: {portolan: {retries: 2}}}
    - name: shop/canary/1
      match:
        path: /api
        filter_state:
        - key: envoy.tls.certificate_mappers.on_demand_secret
          string_match: {prefix: 'spiffe://td.test/ns/web/sa/'}
      redirect: {scheme_redirect: https, prefix_rewrite: /, response_code: PERMANENT_REDIRECT}
    - name: shop/canary/1
      match:
        prefix: /api/
        filter_state:
        - key: envoy.tls.certificate_mappers.on_demand_secret
          string_match: {prefix: 'spiffe://td.test/ns/web/sa/'}
      redirect: {scheme_redirect: https, prefix_rewrite: /, response_code: PERMANENT_REDIRECT}
    - match:
        prefix: /
        filter_state:
        - key: envoy.tls.certificate_mappers.on_demand_secret
          string_match: {prefix: 'spiffe://td.test/ns/web/sa/'}
      direct_response: {status: 404, body: {inline_string: "portolan: no rule of this port's routes matches the request\n"}}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: no route matches}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - match: {prefix: /, headers: [{name: ':authority', string_match: {exact: absent.invalid}}]}
      route:
        cluster_header: x-portolan-destination
        host_rewrite: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:host"},"DOWNSTREAM_LOCAL_ADDRESS"]})%'
        timeout: 0s
    - {match: {prefix: /}, route: {cluster_header: x-portolan-destination, timeout: 0s}}
    typed_per_filter_config:
      hold_trailers: {'@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute}
      routed:
        '@type': type.googleapis.com/envoy.extensions.filters.http.set_metadata.v3.Config
        metadata: [{metadata_namespace: portolan, allow_overwrite: true, value: {routed: 'http://shop/web:80'}}]
    retry_policy:
      retry_on: connect-failure,refused-stream,reset-before-request,retriable-headers
      num_retries: 3
      retry_host_predicate:
      - name: envoy.retry_host_predicates.previous_hosts
        typed_config: {'@type': type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate}
      host_selection_retry_max_attempts: "10"
      retry_back_off: {base_interval: 0.005s, max_interval: 0.050s}
      retriable_headers:
      - {name: x-portolan-not-delivered, string_match: {exact: "1"}}
      - {name: x-portolan-not-delivered, string_match: {contains: '{remote_refused_stream_reset'}}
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
---
Cluster/mirror|http|shop:
  name: mirror|http|shop
  type: STATIC
  load_assignment:
    cluster_name: mirror|http|shop
    endpoints:
    - lb_endpoints: [{endpoint: {address: {envoy_internal_address: {server_listener_name: mirror|http}}}}]
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 256
      max_retries: 1024
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
      '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
      common_http_protocol_options: {idle_timeout: 20s, max_headers_count: 1000, max_response_headers_kb: 256}
      use_downstream_protocol_config:
        http_protocol_options: {$ref: parts/http-options/cluster/http_protocol_options, allow_chunked_length: null}
        http2_protocol_options: {$ref: parts/http-options/cluster/http2_protocol_options, max_concurrent_streams: null}
---
Cluster/mirror|h2:
  name: mirror|h2
  type: STATIC
  load_assignment:
    cluster_name: mirror|h2
    endpoints:
    - lb_endpoints: [{endpoint: {address: {envoy_internal_address: {server_listener_name: mirror|http}}}}]
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 1024
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
      '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
      common_http_protocol_options: {idle_timeout: 20s, max_headers_count: 1000, max_response_headers_kb: 256}
      explicit_http_config:
        http2_protocol_options: {$ref: parts/http-options/cluster/http2_protocol_options, max_concurrent_streams: null}
---
Listener/mirror|http:
  name: mirror|http
  stat_prefix: mirror
  filter_chains: [{$ref: parts/filter-chains/mirror}]
  internal_listener: {}
