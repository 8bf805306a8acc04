Cluster/payments.aether.internal:
  name: payments.aether.internal
  alt_stat_name: payments_aether_internal
  type: EDS
  eds_cluster_config:
    eds_config: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
    service_name: payments.aether.internal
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
        max_connection_duration: 23.743s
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
    max_ejection_percent: 100
    enforcing_consecutive_5xx: 0
    enforcing_success_rate: 0
    enforcing_consecutive_gateway_failure: 0
    split_external_local_origin_errors: true
    consecutive_local_origin_failure: 2
    enforcing_consecutive_local_origin_failure: 100
    enforcing_local_origin_success_rate: 0
    max_ejection_time: 30s
  upstream_bind_config:
    source_address: {address: 0.0.0.0, port_value: 0}
    socket_options:
    - {description: IP_FREEBIND, name: "15", int_value: "1"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses: [{address: {address: '::', port_value: 0}}]
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  common_lb_config: {healthy_panic_threshold: {value: 50}, update_merge_window: 0s}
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
      sni: "8080"
      max_session_keys: 0
  metadata:
    filter_metadata: {portolan: {called: 'http://default/payments:8080', unavailable: no ready pod, upgrades: "true"}}
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Cluster/payments.aether.internal:9090:
  name: payments.aether.internal:9090
  alt_stat_name: payments_aether_internal_9090
  type: EDS
  eds_cluster_config:
    eds_config: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
    service_name: payments.aether.internal:9090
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
        max_connection_duration: 24.730s
        max_headers_count: 1000
        max_response_headers_kb: 256
      explicit_http_config:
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
    max_ejection_percent: 100
    enforcing_consecutive_5xx: 0
    enforcing_success_rate: 0
    enforcing_consecutive_gateway_failure: 0
    split_external_local_origin_errors: true
    consecutive_local_origin_failure: 2
    enforcing_consecutive_local_origin_failure: 100
    enforcing_local_origin_success_rate: 0
    max_ejection_time: 30s
  upstream_bind_config:
    source_address: {address: 0.0.0.0, port_value: 0}
    socket_options:
    - {description: IP_FREEBIND, name: "15", int_value: "1"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses: [{address: {address: '::', port_value: 0}}]
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  common_lb_config: {healthy_panic_threshold: {value: 50}, update_merge_window: 0s}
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
            match_typed_subject_alt_names:
            - {san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/payments'}}
            - {san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/payments-canary'}}
          validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
      sni: "9090"
      max_session_keys: 0
  metadata: {filter_metadata: {portolan: {called: 'h2://default/payments:9090', unavailable: no ready pod}}}
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Cluster/198.18.0.10:5432:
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
  name: 198.18.0.10:5432
  alt_stat_name: payments_default_5432
  type: EDS
  eds_cluster_config:
    eds_config: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
    service_name: 198.18.0.10:5432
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
    max_ejection_percent: 100
    enforcing_consecutive_5xx: 0
    enforcing_success_rate: 0
    enforcing_consecutive_gateway_failure: 0
    split_external_local_origin_errors: true
    consecutive_local_origin_failure: 2
    enforcing_consecutive_local_origin_failure: 100
    enforcing_local_origin_success_rate: 0
    max_ejection_time: 30s
  upstream_bind_config:
    source_address: {address: 0.0.0.0, port_value: 0}
    socket_options:
    - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses: [{address: {address: '::', port_value: 0}}]
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  common_lb_config: {healthy_panic_threshold: {value: 50}, update_merge_window: 0s}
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
Cluster/http://198.18.0.10:8080:
  name: http://198.18.0.10:8080
  alt_stat_name: payments_default_8080
  type: EDS
  eds_cluster_config:
    eds_config: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
    service_name: http://198.18.0.10:8080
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
        max_connection_duration: 24.880s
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
    max_ejection_percent: 100
    enforcing_consecutive_5xx: 0
    enforcing_success_rate: 0
    enforcing_consecutive_gateway_failure: 0
    split_external_local_origin_errors: true
    consecutive_local_origin_failure: 2
    enforcing_consecutive_local_origin_failure: 100
    enforcing_local_origin_success_rate: 0
    max_ejection_time: 30s
  upstream_bind_config:
    source_address: {address: 0.0.0.0, port_value: 0}
    socket_options:
    - {description: IP_FREEBIND, name: "15", int_value: "1"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses: [{address: {address: '::', port_value: 0}}]
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
  common_lb_config: {healthy_panic_threshold: {value: 50}, update_merge_window: 0s}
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
Cluster/unknown.aether.internal:
  name: unknown.aether.internal
  alt_stat_name: tombstone
  type: STATIC
  load_assignment: {cluster_name: unknown.aether.internal}
  metadata: {filter_metadata: {portolan: {unavailable: no such name or port}}}
