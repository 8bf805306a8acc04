cluster/http_protocol_options:
  accept_http_10: true
  header_key_format:
    stateful_formatter:
      name: envoy.http.stateful_header_formatters.preserve_case
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.http.header_formatters.preserve_case.v3.PreserveCaseFormatterConfig
        forward_reason_phrase: true
  enable_trailers: true
  allow_chunked_length: true
  ignore_http_11_upgrade: [{prefix: TLS/, ignore_case: true}, {prefix: HTTP/, ignore_case: true}]
---
cluster/http2_protocol_options:
  max_concurrent_streams: 100
  initial_stream_window_size: 2097152
  initial_connection_window_size: 2147483647
  allow_connect: true
  max_outbound_frames: 4294967295
  max_outbound_control_frames: 100000
  max_consecutive_inbound_frames_with_empty_payload: 4294967295
  override_stream_error_on_invalid_http_message: true
  max_header_field_size_kb: 256
  stream_reset_burst: "4294967295"
  stream_reset_rate: "4294967295"
---
in_http/http_protocol_options:
  accept_http_10: true
  header_key_format:
    stateful_formatter:
      name: envoy.http.stateful_header_formatters.preserve_case
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.http.header_formatters.preserve_case.v3.PreserveCaseFormatterConfig
        forward_reason_phrase: true
  enable_trailers: true
  allow_custom_methods: true
  ignore_http_11_upgrade: [{prefix: TLS/, ignore_case: true}, {prefix: HTTP/, ignore_case: true}]
---
in_http/http2_protocol_options:
  max_concurrent_streams: 2147483647
  initial_stream_window_size: 2097152
  initial_connection_window_size: 2147483647
  allow_connect: true
  max_outbound_frames: 4294967295
  max_outbound_control_frames: 100000
  max_consecutive_inbound_frames_with_empty_payload: 4294967295
  override_stream_error_on_invalid_http_message: true
  max_header_field_size_kb: 256
  stream_reset_burst: "4294967295"
  stream_reset_rate: "4294967295"
---
out_http/http_protocol_options:
  accept_http_10: true
  default_host_for_http_10: absent.invalid
  header_key_format:
    stateful_formatter:
      name: envoy.http.stateful_header_formatters.preserve_case
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.http.header_formatters.preserve_case.v3.PreserveCaseFormatterConfig
        forward_reason_phrase: true
  enable_trailers: true
  allow_custom_methods: true
  ignore_http_11_upgrade: [{prefix: TLS/, ignore_case: true}, {prefix: HTTP/, ignore_case: true}]
