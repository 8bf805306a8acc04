Cluster/hold|trailers:
  name: hold|trailers
  type: STATIC
  load_assignment:
    cluster_name: hold|trailers
    endpoints: [{lb_endpoints: [{endpoint: {address: {pipe: {path: /dev/null/hold}}}}]}]
  circuit_breakers:
    thresholds:
    - max_connections: 4294967295
      max_pending_requests: 4294967295
      max_requests: 4294967295
      max_retries: 4294967295
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
      '@type': type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
      common_http_protocol_options: {idle_timeout: 0s, max_headers_count: 1000, max_response_headers_kb: 256}
      use_downstream_protocol_config:
        http_protocol_options: {$ref: parts/http-options/cluster/http_protocol_options, allow_chunked_length: null}
        http2_protocol_options: {$ref: parts/http-options/cluster/http2_protocol_options, max_concurrent_streams: null}
      retry_policy:
        retry_on: reset
        num_retries: 4294967295
        retry_back_off: {base_interval: 86400s, max_interval: 86400s}
