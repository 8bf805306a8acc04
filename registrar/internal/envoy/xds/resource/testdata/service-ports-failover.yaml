Cluster/service|http|10.96.0.10:80:
  $ref: service-ports/Cluster/service|http|10.96.0.10:80
  type: STATIC
  lb_policy: MAGLEV
  load_assignment:
    cluster_name: service|http|10.96.0.10:80
    endpoints:
    - lb_endpoints:
      - endpoint: {address: {socket_address: {address: 203.0.113.10, port_value: 15443}}}
        health_status: HEALTHY
        metadata: {filter_metadata: {portolan: {tag: '|peer=mesh-b'}}}
        load_balancing_weight: 1
      - endpoint: {address: {socket_address: {address: 203.0.113.10, port_value: 15443}}}
        health_status: HEALTHY
        metadata: {filter_metadata: {portolan: {tag: '|peer=mesh-b'}}}
        load_balancing_weight: 1
      - endpoint: {address: {socket_address: {address: 203.0.113.10, port_value: 15443}}}
        health_status: HEALTHY
        metadata: {filter_metadata: {portolan: {tag: '|peer=mesh-b'}}}
        load_balancing_weight: 1
      - endpoint: {address: {socket_address: {address: 203.0.113.10, port_value: 15443}}}
        health_status: HEALTHY
        metadata: {filter_metadata: {portolan: {tag: '|peer=mesh-b'}}}
        load_balancing_weight: 1
      - endpoint: {address: {socket_address: {address: 203.0.113.10, port_value: 15443}}}
        health_status: HEALTHY
        metadata: {filter_metadata: {portolan: {tag: '|peer=mesh-b'}}}
        load_balancing_weight: 1
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
      common_http_protocol_options: {idle_timeout: 20s, max_connection_duration: 19.320s, max_requests_per_connection: 1000}
      use_downstream_protocol_config:
        http_protocol_options: {$ref: parts/http-options/cluster/http_protocol_options, allow_chunked_length: null}
        http2_protocol_options: {$ref: parts/http-options/cluster/http2_protocol_options, max_concurrent_streams: null}
      hash_policy: [{connection_properties: {source_ip: true}}]
  maglev_lb_config: {table_size: "5"}
  transport_socket:
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context:
            match_typed_subject_alt_names: [{san_type: URI, matcher: {exact: 'spiffe://td.mesh-b/ns/default/sa/payments'}}]
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
      sni: sni.example
      auto_host_sni: null
  transport_socket_matches: null
  eds_cluster_config: null
---
ClusterLoadAssignment/service|http|10.96.0.10:80|variant4:
  cluster_name: service|http|10.96.0.10:80|variant4
  endpoints:
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: 203.0.113.10, port_value: 15443}}}
      health_status: HEALTHY
      metadata: {filter_metadata: {portolan: {tag: '|peer=mesh-b'}}}
      load_balancing_weight: 1
---
Cluster/service|tcp|[fd96::10]:5432:
  $ref: service-ports/Cluster/service|tcp|[fd96::10]:5432
  eds_cluster_config: {service_name: 'service|tcp|[fd96::10]:5432|variant4'}
  upstream_bind_config:
    socket_options:
    - {description: SO_MARK, level: "1", name: "36", int_value: "1886351988"}
    - {description: SO_SNDBUF, level: "1", name: "7", int_value: "2097152"}
    - {description: SO_MAX_PACING_RATE, level: "1", name: "47", int_value: "2147483647"}
    - {description: IP_BIND_ADDRESS_NO_PORT, name: "24", int_value: "1"}
  transport_socket:
    typed_config:
      common_tls_context:
        combined_validation_context:
          default_validation_context:
            match_typed_subject_alt_names: [{san_type: URI, matcher: {exact: 'spiffe://td.mesh-b/ns/default/sa/payments'}}]
          validation_context_sds_secret_config: {name: 'spiffe://td.mesh-b'}
      sni: sni.example
      auto_host_sni: null
  transport_socket_matches: null
  transport_socket_matcher: null
---
ClusterLoadAssignment/service|tcp|[fd96::10]:5432|variant4:
  cluster_name: service|tcp|[fd96::10]:5432|variant4
  endpoints:
  - lb_endpoints:
    - endpoint: {address: {socket_address: {address: 203.0.113.10, port_value: 15443}}}
      health_status: HEALTHY
      metadata: {filter_metadata: {portolan: {tag: '|peer=mesh-b'}}}
      load_balancing_weight: 1
