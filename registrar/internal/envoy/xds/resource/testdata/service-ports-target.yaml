Cluster/service|http|10.96.0.10:80:
  $ref: service-ports/Cluster/service|http|10.96.0.10:80
  eds_cluster_config: {service_name: 'service|http|10.96.0.10:80|variant2'}
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions: {common_http_protocol_options: {max_connection_duration: 19.320s}}
  transport_socket:
    name: envoy.transport_sockets.internal_upstream
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.internal_upstream.v3.InternalUpstreamTransport
      passthrough_metadata: [{kind: {host: {}}, name: envoy.filters.listener.original_dst}]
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
                - {san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/canary'}}
                - {san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/payments'}}
              validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
          auto_host_sni: true
          max_session_keys: 0
      common_tls_context: null
      auto_host_sni: null
      max_session_keys: null
---
ClusterLoadAssignment/service|http|10.96.0.10:80|variant2:
  cluster_name: service|http|10.96.0.10:80|variant2
  endpoints:
  - lb_endpoints:
    - endpoint:
        address: {envoy_internal_address: {server_listener_name: relay|http, endpoint_id: '10.1.0.2:8080'}}
        hostname: 8080.http.0b5e-1
      health_status: HEALTHY
      metadata: {filter_metadata: {envoy.filters.listener.original_dst: {local: '10.1.0.2:8080'}}}
      load_balancing_weight: 1
    - endpoint:
        address: {envoy_internal_address: {server_listener_name: relay|http, endpoint_id: '10.1.0.2:8081'}}
        hostname: 8081.http.0b5e-1
      health_status: HEALTHY
      metadata: {filter_metadata: {envoy.filters.listener.original_dst: {local: '10.1.0.2:8081'}}}
      load_balancing_weight: 1
    - endpoint:
        address: {envoy_internal_address: {server_listener_name: relay|http, endpoint_id: '10.1.0.3:8081'}}
        hostname: 8081.http.10.1.0.3
      health_status: HEALTHY
      metadata: {filter_metadata: {envoy.filters.listener.original_dst: {local: '10.1.0.3:8081'}}}
      load_balancing_weight: 1
    - endpoint: {address: {socket_address: {address: 10.1.0.4, port_value: 8080}}}
      health_status: HEALTHY
      metadata: {filter_metadata: {envoy.transport_socket_match: {plaintext: true}, portolan: {tag: '|plaintext'}}}
      load_balancing_weight: 1
---
Cluster/service|tcp|10.96.0.10:80:
  transport_socket_matches:
  - name: plaintext
    match: {plaintext: true}
    transport_socket:
      name: envoy.transport_sockets.raw_buffer
      typed_config: {'@type': type.googleapis.com/envoy.extensions.transport_sockets.raw_buffer.v3.RawBuffer}
  - name: frames|plaintext
    transport_socket:
      name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
        dynamic_module_config: {name: portolan, do_not_close: true}
        transport_socket_name: endpoint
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
              match_typed_subject_alt_names:
              - {san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/canary'}}
              - {san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/payments'}}
            validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
          alpn_protocols: ["portolan-frames\n"]
        auto_host_sni: true
        max_session_keys: 0
  transport_socket_matcher:
    matcher_list:
      matchers:
      - predicate:
          and_matcher:
            predicate:
            - single_predicate:
                input:
                  name: endpoint
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.transport_socket.v3.EndpointMetadataInput
                    filter: envoy.transport_socket_match
                    path: [{key: plaintext}]
                value_match: {exact: "true"}
            - single_predicate:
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
              name: frames|plaintext
      - predicate:
          single_predicate:
            input:
              name: endpoint
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.transport_socket.v3.EndpointMetadataInput
                filter: envoy.transport_socket_match
                path: [{key: plaintext}]
            value_match: {exact: "true"}
        on_match:
          action:
            name: socket
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.transport_socket.v3.TransportSocketNameAction
              name: plaintext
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
  name: service|tcp|10.96.0.10:80
  alt_stat_name: service|tcp|10_96_0_10_80
  type: EDS
  eds_cluster_config:
    eds_config: {ads: {}, initial_fetch_timeout: 15s, resource_api_version: V3}
    service_name: service|tcp|10.96.0.10:80|variant1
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
  upstream_bind_config:
    source_address: {address: 0.0.0.0, port_value: 0, network_namespace_filepath: /dev/null/netns}
    socket_options:
    - {description: IP_TTL, name: "2", int_value: "192", ip_version: SOCKET_IP_VERSION_IPV4}
    - {description: SO_MARK, level: "1", name: "36", int_value: "1886351992"}
    - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    extra_source_addresses:
    - address: {address: '::', port_value: 0, network_namespace_filepath: /dev/null/netns}
      socket_options:
        socket_options:
        - description: IPV6_UNICAST_HOPS
          level: "41"
          name: "16"
          int_value: "192"
          ip_version: SOCKET_IP_VERSION_IPV6
        - {description: SO_MARK, level: "1", name: "36", int_value: "1886351992"}
        - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
        - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
    local_address_selector:
      name: envoy.upstream.local_address_selector.filter_state_override
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.local_address_selectors.filter_state_override.v3.Config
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
            match_typed_subject_alt_names:
            - {san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/canary'}}
            - {san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/payments'}}
          validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
      auto_host_sni: true
      max_session_keys: 0
  metadata: {filter_metadata: {portolan: {called: 'tcp://default/payments:80', unavailable: no ready pod}}}
  upstream_connection_options: {tcp_keepalive: {keepalive_probes: 3, keepalive_time: 30, keepalive_interval: 5}}
---
ClusterLoadAssignment/service|tcp|10.96.0.10:80|variant1:
  cluster_name: service|tcp|10.96.0.10:80|variant1
  endpoints:
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: 10.1.0.2, port_value: 8080}}, hostname: 8080.0b5e-1}
      health_status: HEALTHY
      load_balancing_weight: 1
    - endpoint: {address: {socket_address: {address: 10.1.0.2, port_value: 8081}}, hostname: 8081.0b5e-1}
      health_status: HEALTHY
      load_balancing_weight: 1
