Listener/ingress|exports:
  name: ingress|exports
  address: {socket_address: {address: 0.0.0.0, port_value: 15443}}
  additional_addresses: [{address: {socket_address: {address: '::', port_value: 15443}}}]
  stat_prefix: ingress
  filter_chains: [{$ref: parts/filter-chains/ingress/exports}]
  filter_chain_matcher:
    matcher_tree:
      input:
        name: sni
        typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
      exact_match_map:
        map:
          5432.payments.default.mesh-c.aether.internal:
            action:
              name: exports
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: exports}
          8080.payments.default.mesh-b.aether.internal:
            action:
              name: exports
              typed_config: {'@type': type.googleapis.com/google.protobuf.StringValue, value: exports}
  per_connection_buffer_limit_bytes: 131072
  listener_filters:
  - name: envoy.filters.listener.tls_inspector
    typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector}
  listener_filters_timeout: 10s
  freebind: true
  traffic_direction: INBOUND
  tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}
---
Cluster/export|8080.payments.default.mesh-b.aether.internal:
  name: export|8080.payments.default.mesh-b.aether.internal
  alt_stat_name: export|8080_payments_default_mesh-b_aether_internal
  type: EDS
  eds_cluster_config:
    eds_config: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
    service_name: export|8080.payments.default.mesh-b.aether.internal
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
  common_lb_config: {healthy_panic_threshold: {value: 1}}
  transport_socket:
    name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
      dynamic_module_config: {name: portolan, do_not_close: true}
      transport_socket_name: ingress
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
Cluster/export|5432.payments.default.mesh-c.aether.internal:
  name: export|5432.payments.default.mesh-c.aether.internal
  alt_stat_name: export|5432_payments_default_mesh-c_aether_internal
  type: EDS
  eds_cluster_config:
    eds_config: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
    service_name: export|5432.payments.default.mesh-c.aether.internal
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
  common_lb_config: {healthy_panic_threshold: {value: 1}}
  transport_socket:
    name: portolan
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
      dynamic_module_config: {name: portolan, do_not_close: true}
      transport_socket_name: ingress
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
