Cluster/export|http.8080.payments.default:
  name: export|http.8080.payments.default
  alt_stat_name: export|http_8080_payments_default
  type: EDS
  eds_cluster_config:
    eds_config: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
    service_name: export|http.8080.payments.default
  connect_timeout: 3s
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 1024
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
      '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
      common_http_protocol_options:
        idle_timeout: 20s
        max_connection_duration: 26.418s
        max_headers_count: 1000
        max_response_headers_kb: 256
      use_downstream_protocol_config:
        http_protocol_options: {$ref: parts/http-options/cluster/http_protocol_options, allow_chunked_length: null}
        http2_protocol_options: {$ref: parts/http-options/cluster/http2_protocol_options, max_concurrent_streams: null}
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
  outlier_detection:
    interval: 5s
    base_ejection_time: 5s
    max_ejection_percent: 50
    enforcing_consecutive_5xx: 0
    enforcing_success_rate: 0
    enforcing_consecutive_gateway_failure: 0
    split_external_local_origin_errors: true
    consecutive_local_origin_failure: 5
    enforcing_consecutive_local_origin_failure: 100
    enforcing_local_origin_success_rate: 0
    max_ejection_time: 30s
  upstream_bind_config: {socket_options: [{description: IP_FREEBIND, name: "15", int_value: "1"}]}
  common_lb_config: {healthy_panic_threshold: {value: 1}}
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
          default_validation_context:
            match_typed_subject_alt_names: [{san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/payments'}}]
          validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
      sni: http.8080.payments.default
      max_session_keys: 0
  metadata:
    filter_metadata: {portolan: {called: 'http://default/payments:8080', unavailable: no ready pod, upgrades: "true"}}
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Cluster/export|5432.payments.default:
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
            default_validation_context:
              match_typed_subject_alt_names: [{san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/payments'}}]
            validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
          alpn_protocols: ["portolan-frames\n"]
        sni: 5432.payments.default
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
  name: export|5432.payments.default
  alt_stat_name: export|5432_payments_default
  type: EDS
  eds_cluster_config:
    eds_config: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
    service_name: export|5432.payments.default
  connect_timeout: 3s
  per_connection_buffer_limit_bytes: 131072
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
  outlier_detection:
    interval: 5s
    base_ejection_time: 5s
    max_ejection_percent: 50
    enforcing_consecutive_5xx: 0
    enforcing_success_rate: 0
    enforcing_consecutive_gateway_failure: 0
    split_external_local_origin_errors: true
    consecutive_local_origin_failure: 5
    enforcing_consecutive_local_origin_failure: 100
    enforcing_local_origin_success_rate: 0
    max_ejection_time: 30s
  upstream_bind_config: {socket_options: [{description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}]}
  common_lb_config: {healthy_panic_threshold: {value: 1}}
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
          default_validation_context:
            match_typed_subject_alt_names: [{san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/payments'}}]
          validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
      sni: 5432.payments.default
      max_session_keys: 0
  metadata: {filter_metadata: {portolan: {called: 'tcp://default/payments:5432', unavailable: no ready pod}}}
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Listener/ingress|15480:
  name: ingress|15480
  address: {socket_address: {address: 0.0.0.0, port_value: 15480}}
  additional_addresses: [{address: {socket_address: {address: '::', port_value: 15480}}}]
  stat_prefix: ingress_http
  filter_chains:
  - {$ref: parts/filter-chains/ingress_http/mesh-b|198.51.100.0/24}
  - {$ref: 'parts/filter-chains/ingress_http/mesh-b|2001:db8::/32'}
  - {$ref: parts/filter-chains/ingress_http/mesh-c|192.0.2.1/32}
  freebind: true
  traffic_direction: INBOUND
  tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}
---
Listener/ingress|15432:
  name: ingress|15432
  address: {socket_address: {address: 0.0.0.0, port_value: 15432}}
  additional_addresses: [{address: {socket_address: {address: '::', port_value: 15432}}}]
  stat_prefix: ingress_tcp
  filter_chains:
  - {$ref: parts/filter-chains/ingress_tcp/tcp|192.0.2.1/32}
  - {$ref: parts/filter-chains/ingress_tcp/tcp|198.51.100.0/24}
  - {$ref: 'parts/filter-chains/ingress_tcp/tcp|2001:db8::/32'}
  per_connection_buffer_limit_bytes: 131072
  freebind: true
  traffic_direction: INBOUND
  tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}
---
RouteConfiguration/routes|ingress|mesh-b:
  name: routes|ingress|mesh-b
  virtual_hosts:
  - name: p8080
    domains: [p8080.payments.default.aether.internal, payments.default.aether.internal]
    routes: [{match: {prefix: /}, route: {cluster: export|http.8080.payments.default, timeout: 0s}}]
  - name: '|any'
    domains: ['*']
    routes:
    - match: {prefix: /}
      direct_response: {status: 404, body: {inline_string: "portolan: nothing is exported by this name\n"}}
      response_headers_to_add:
      - {header: {key: x-portolan-reason, value: not exported}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
  response_headers_to_remove: [x-portolan-not-delivered, x-portolan-outcome]
  request_headers_to_remove: [x-portolan-destination, x-portolan-subset]
  validate_clusters: false
  typed_per_filter_config: {hold_trailers: {'@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute}}
