in_listener/refused_connections:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 256, enable_eviction: true, prefix: portolan, sharing_name: unreached|$service}
  counters:
  - stat:
      name: refused_connections
      tags:
      - {name: call, value_format: $call}
      - {name: dialled, value_format: '%REQUESTED_SERVER_NAME%'}
      - {name: reason, value_format: '%DOWNSTREAM_TRANSPORT_FAILURE_REASON%'}
    value_fixed: "1"
---
in_http/requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 20000
    max_histograms: 4000
    enable_eviction: true
    prefix: portolan
    sharing_name: calls|$namespace
  histograms:
  - stat: {name: request_duration, tags: [{name: call, value_format: $call}]}
    unit: Milliseconds
    value_format: '%DURATION%'
  counters:
  - stat:
      name: requests
      tags:
      - {name: call, value_format: $call}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
    value_fixed: "1"
  - stat: {name: request_bytes, tags: [{name: call, value_format: $call}]}
    value_format: '%COALESCE({"operators":[{"command":"FILTER_STATE","param":"portolan.request_bytes:PLAIN"},"BYTES_RECEIVED"]})%'
  - stat: {name: response_bytes, tags: [{name: call, value_format: $call}]}
    value_format: '%COALESCE({"operators":[{"command":"FILTER_STATE","param":"portolan.response_bytes:PLAIN"},"BYTES_SENT"]})%'
---
in_http/failed_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 20000
    max_histograms: 4000
    enable_eviction: true
    prefix: portolan
    sharing_name: calls|$namespace
  counters:
  - stat:
      name: failed_requests
      tags:
      - {name: call, value_format: $call}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
in_http/received_by_pod:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 256
    max_histograms: 32
    enable_eviction: true
    prefix: portolan
    sharing_name: pod|
  histograms:
  - stat: {name: request_duration_by_pod, tags: [{name: call, value_format: $pod_call}]}
    unit: Milliseconds
    value_format: '%DURATION%'
  counters:
  - stat:
      name: received_by_pod
      tags:
      - {name: call, value_format: $pod_call}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
in_http/access_refused:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 2000, enable_eviction: true, prefix: portolan, sharing_name: denied|$namespace}
  counters: [{stat: {name: access_refused, tags: [{name: call, value_format: $call}]}, value_fixed: "1"}]
---
in_http/access_dry_run_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 4000, enable_eviction: true, prefix: portolan, sharing_name: dry_run|$namespace}
  counters:
  - stat:
      name: access_dry_run_requests
      tags:
      - {name: call, value_format: $call}
      - name: entry
        value_format: '%DYNAMIC_METADATA(envoy.filters.http.rbac:shadow_effective_policy_id)%'
      - {name: result, value_format: '%DYNAMIC_METADATA(envoy.filters.http.rbac:shadow_engine_result)%'}
    value_fixed: "1"
---
in_http/route_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 4000
    max_histograms: 1000
    enable_eviction: true
    prefix: portolan
    sharing_name: routes|$namespace
  histograms:
  - stat:
      name: route_request_duration
      tags:
      - name: condition
        value_format: '%RESPONSE_CODE_DETAILS% %RESPONSE_CODE% %RESP(grpc-status):1%%TRAILER(grpc-status):1% %GRPC_STATUS_NUMBER% %REQ(GRPC-TIMEOUT):10% %REQ(:PATH):200%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                single_predicate:
                  input:
                    name: tag
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                  value_match:
                    safe_regex:
                      google_re2: {}
                      regex: via_upstream 200 \d+ (([0-35-9]|1[013-6]) \S*|4 (|[1-9]\d{5,7}u|[1-9]\d{2,7}m|[1-9]\d{0,7}[SMH])) /[A-Za-z_][\w.]*/[A-Za-z_]\w*
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - {name: route, value_format: '%REQ(:PATH):200%'}
    unit: Milliseconds
    value_format: '%DURATION%'
  counters:
  - stat:
      name: route_requests
      tags:
      - name: condition
        value_format: '%RESPONSE_CODE_DETAILS% %RESPONSE_CODE% %RESP(grpc-status):1%%TRAILER(grpc-status):1% %GRPC_STATUS_NUMBER% %REQ(GRPC-TIMEOUT):10% %REQ(:PATH):200%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                single_predicate:
                  input:
                    name: tag
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                  value_match:
                    safe_regex:
                      google_re2: {}
                      regex: via_upstream 200 \d+ (([0-35-9]|1[013-6]) \S*|4 (|[1-9]\d{5,7}u|[1-9]\d{2,7}m|[1-9]\d{0,7}[SMH])) /[A-Za-z_][\w.]*/[A-Za-z_]\w*
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - {name: route, value_format: '%REQ(:PATH):200%'}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
in_http/route_requests/request entry:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 4000
    max_histograms: 1000
    enable_eviction: true
    prefix: portolan
    sharing_name: routes|$namespace
  histograms:
  - stat:
      name: route_request_duration
      tags:
      - name: condition
        value_format: '%RESPONSE_CODE_DETAILS% %RESPONSE_CODE% %RESP(grpc-status):1%%TRAILER(grpc-status):1% %GRPC_STATUS_NUMBER% %REQ(GRPC-TIMEOUT):10% %REQ(:PATH):200%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                not_matcher:
                  single_predicate:
                    input:
                      name: tag
                      typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                    value_match:
                      safe_regex:
                        google_re2: {}
                        regex: via_upstream 200 \d+ (([0-35-9]|1[013-6]) \S*|4 (|[1-9]\d{5,7}u|[1-9]\d{2,7}m|[1-9]\d{0,7}[SMH])) /[A-Za-z_][\w.]*/[A-Za-z_]\w*
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - name: route
        value_format: '%DYNAMIC_METADATA(envoy.filters.http.rbac:enforced_effective_policy_id)%'
    unit: Milliseconds
    value_format: '%DURATION%'
  counters:
  - stat:
      name: route_requests
      tags:
      - name: condition
        value_format: '%RESPONSE_CODE_DETAILS% %RESPONSE_CODE% %RESP(grpc-status):1%%TRAILER(grpc-status):1% %GRPC_STATUS_NUMBER% %REQ(GRPC-TIMEOUT):10% %REQ(:PATH):200%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                not_matcher:
                  single_predicate:
                    input:
                      name: tag
                      typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                    value_match:
                      safe_regex:
                        google_re2: {}
                        regex: via_upstream 200 \d+ (([0-35-9]|1[013-6]) \S*|4 (|[1-9]\d{5,7}u|[1-9]\d{2,7}m|[1-9]\d{0,7}[SMH])) /[A-Za-z_][\w.]*/[A-Za-z_]\w*
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - name: route
        value_format: '%DYNAMIC_METADATA(envoy.filters.http.rbac:enforced_effective_policy_id)%'
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
in_http/rate_limited_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 20000
    max_histograms: 4000
    enable_eviction: true
    prefix: portolan
    sharing_name: calls|$namespace
  counters:
  - stat:
      name: rate_limited_requests
      tags:
      - name: condition
        value_format: '%RESPONSE_FLAGS%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                single_predicate:
                  input:
                    name: tag
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                  value_match: {contains: RL}
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - {name: dry_run, value_format: "false"}
    value_fixed: "1"
  - stat:
      name: rate_limited_requests
      tags:
      - name: condition
        value_format: '%DYNAMIC_METADATA(portolan:over_dry_run)%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                single_predicate:
                  input:
                    name: tag
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                  value_match: {contains: "true"}
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - {name: dry_run, value_format: "true"}
    value_fixed: "1"
---
in_http/records:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.grpc.v3.HttpGrpcAccessLogConfig
  common_config:
    log_name: records
    grpc_service: {envoy_grpc: {cluster_name: xds|registrar, authority: registrar}}
    transport_api_version: V3
    buffer_flush_interval: 0.250s
    custom_tags:
    - tag: called
      value: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%'
    - {tag: chain_port, value: '%METADATA(LISTENER_FILTER_CHAIN:portolan:port)%'}
    - {tag: entry, value: '%DYNAMIC_METADATA(envoy.filters.http.rbac:enforced_effective_policy_id)%'}
    - {tag: flags, value: '%RESPONSE_FLAGS%'}
    - {tag: local, value: '%METADATA(LISTENER_FILTER_CHAIN:portolan:local)%'}
    - {tag: port, value: '%FILTER_STATE(portolan.port:PLAIN)%'}
    - {tag: server, value: '%UPSTREAM_PEER_URI_SAN%'}
    - {tag: upstream, value: '%UPSTREAM_HOST%'}
  additional_request_headers_to_log: [':method', content-type, traceparent]
  additional_response_headers_to_log: [x-portolan-reason, grpc-status]
  additional_response_trailers_to_log: [x-portolan-reason, grpc-status]
---
in_http/open calls:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.grpc.v3.HttpGrpcAccessLogConfig
  common_config:
    log_name: open calls
    grpc_service: {envoy_grpc: {cluster_name: xds|registrar, authority: registrar}}
    transport_api_version: V3
    buffer_flush_interval: 0.250s
    custom_tags: [{tag: application, value: '%UPSTREAM_REMOTE_ADDRESS%'}, {tag: time, value: '%EMIT_TIME%'}]
  additional_request_headers_to_log:
  - x-http-method-override
  - x_http-method-override
  - x-http_method-override
  - x_http_method-override
  - x-http-method_override
  - x_http-method_override
  - x-http_method_override
  - x_http_method_override
  - x-http-method
  - x_http-method
  - x-http_method
  - x_http_method
  - x-method-override
  - x_method-override
  - x-method_override
  - x_method_override
  - :method
  - upgrade
---
out_http_listener/refused_connections:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 1000, enable_eviction: true, prefix: portolan, sharing_name: refused|$namespace}
  counters:
  - stat:
      name: refused_connections
      tags:
      - {name: call, value_format: $call}
      - {name: dialled, value_format: '%DOWNSTREAM_LOCAL_ADDRESS%'}
      - {name: reason, value_format: not http}
    value_fixed: "1"
---
out_http_listener/stdout:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
  log_format:
    json_format:
      called: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%'
      dialled: '%DOWNSTREAM_LOCAL_ADDRESS%'
      duration_ms: '%DURATION%'
      flags: '%RESPONSE_FLAGS%'
      reason: not http
      source: $source
      time: '%START_TIME%'
      tls_failure: '%UPSTREAM_TRANSPORT_FAILURE_REASON%'
      upstream: '%UPSTREAM_HOST%'
    omit_empty_values: true
---
out_http_listener/refused_connections/silent client:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 1000, enable_eviction: true, prefix: portolan, sharing_name: refused|$namespace}
  counters:
  - stat:
      name: refused_connections
      tags:
      - {name: call, value_format: $call}
      - {name: dialled, value_format: '%DOWNSTREAM_LOCAL_ADDRESS%'}
      - {name: reason, value_format: no request}
    value_fixed: "1"
---
out_http_listener/stdout/silent client:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
  log_format:
    json_format:
      called: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%'
      dialled: '%DOWNSTREAM_LOCAL_ADDRESS%'
      duration_ms: '%DURATION%'
      flags: '%RESPONSE_FLAGS%'
      reason: no request
      source: $source
      time: '%START_TIME%'
      tls_failure: '%UPSTREAM_TRANSPORT_FAILURE_REASON%'
      upstream: '%UPSTREAM_HOST%'
    omit_empty_values: true
---
out_http/failed_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 20000
    max_histograms: 4000
    enable_eviction: true
    prefix: portolan
    sharing_name: calls|$namespace
  counters:
  - stat:
      name: failed_requests
      tags:
      - {name: call, value_format: $call}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - name: reason
        value_format: '%CEL(has(response.code) || has(upstream.local_address) ? response.headers[''x-portolan-reason''] : !has(request.method) && has(response.code_details) && response.code_details.startsWith(''http2.'') ? ''protocol: invalid request'' : ''pod not reached''):50%'
    value_fixed: "1"
---
out_http/refused_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 1000, enable_eviction: true, prefix: portolan, sharing_name: refused|$namespace}
  counters:
  - stat:
      name: refused_requests
      tags:
      - {name: call, value_format: $call}
      - {name: dialled, value_format: '%REQ(:AUTHORITY):100%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
out_http/refused_unrouted_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 1000, enable_eviction: true, prefix: portolan, sharing_name: refused|$namespace}
  counters:
  - stat:
      name: refused_unrouted_requests
      tags:
      - name: condition
        value_format: |-
          %UPSTREAM_CLUSTER%
          %RESP(x-portolan-reason)%
          %REQ(:METHOD)%
          %RESPONSE_CODE_DETAILS%
        rules:
          matcher_list:
            matchers:
            - predicate:
                or_matcher:
                  predicate:
                  - single_predicate:
                      input:
                        name: tag
                        typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                      value_match: {prefix: "\nprotocol:"}
                  - single_predicate:
                      input:
                        name: tag
                        typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                      value_match: {prefix: "\n\n\nhttp2."}
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - {name: dialled, value_format: '%DOWNSTREAM_LOCAL_ADDRESS%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
out_http/stdout:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
  log_format:
    json_format:
      address: '%DOWNSTREAM_LOCAL_ADDRESS%'
      called: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%'
      code: '%RESPONSE_CODE%'
      detail: '%RESPONSE_CODE_DETAILS%'
      dialled: '%REQ(:AUTHORITY):259%'
      duration_ms: '%DURATION%'
      flags: '%RESPONSE_FLAGS%'
      grpc_status: '%GRPC_STATUS%'
      method: '%REQ(:METHOD):32%'
      path: '%PATH(NQ:PATH):512%'
      reason: '%CEL(has(response.code) || has(upstream.local_address) ? response.headers[''x-portolan-reason''] : !has(request.method) && has(response.code_details) && response.code_details.startsWith(''http2.'') ? ''protocol: invalid request'' : ''pod not reached''):50%'
      source: $source
      time: '%START_TIME%'
      tls_failure: '%UPSTREAM_TRANSPORT_FAILURE_REASON%'
      upstream: '%UPSTREAM_HOST%'
    omit_empty_values: true
---
out_http/route_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 4000
    max_histograms: 1000
    enable_eviction: true
    prefix: portolan
    sharing_name: routes|$namespace
  histograms:
  - stat:
      name: route_request_duration
      tags:
      - name: condition
        value_format: '%ROUTE_NAME%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                single_predicate:
                  input:
                    name: tag
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                  value_match: {contains: /}
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - {name: route, value_format: '%ROUTE_NAME%'}
    unit: Milliseconds
    value_format: '%DURATION%'
  counters:
  - stat:
      name: route_requests
      tags:
      - name: condition
        value_format: '%ROUTE_NAME%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                single_predicate:
                  input:
                    name: tag
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                  value_match: {contains: /}
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - {name: route, value_format: '%ROUTE_NAME%'}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
  - stat:
      name: route_retried_requests
      tags:
      - name: condition
        value_format: '%UPSTREAM_REQUEST_ATTEMPT_COUNT%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                single_predicate:
                  input:
                    name: tag
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                  value_match: {safe_regex: {google_re2: {}, regex: '[2-9]|\d\d+'}}
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - name: condition
        value_format: '%ROUTE_NAME%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                single_predicate:
                  input:
                    name: tag
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                  value_match: {contains: /}
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - {name: route, value_format: '%ROUTE_NAME%'}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
out_http/forwarded_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 20000
    max_histograms: 4000
    enable_eviction: true
    prefix: portolan
    sharing_name: calls|$namespace
  counters:
  - stat:
      name: forwarded_requests
      tags:
      - {name: call, value_format: 'source|default/payments|%DYNAMIC_METADATA(portolan:routed)%'}
      - {name: backend, value_format: '%METADATA(CLUSTER:portolan:called)%'}
    value_fixed: "1"
---
out_http/sent_by_pod:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 256
    max_histograms: 32
    enable_eviction: true
    prefix: portolan
    sharing_name: pod|
  counters: [{stat: {name: sent_by_pod, tags: [{name: call, value_format: $pod_call}]}, value_fixed: "1"}]
---
out_tcp/open_connections:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_gauges: 4000, enable_eviction: true, prefix: portolan, sharing_name: open|$namespace}
  gauges:
  - stat: {name: open_connections, tags: [{name: call, value_format: $call}]}
    value_fixed: "1"
    add_subtract: {add_log_type: TcpUpstreamConnected, sub_log_type: TcpConnectionEnd}
---
out_tcp/connections:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 20000
    max_histograms: 4000
    enable_eviction: true
    prefix: portolan
    sharing_name: calls|$namespace
  histograms:
  - stat: {name: connection_duration, tags: [{name: call, value_format: $call}]}
    unit: Milliseconds
    value_format: '%DURATION%'
  counters:
  - stat:
      name: connections
      tags: [{name: call, value_format: $call}, {name: code, value_format: '%RESPONSE_FLAGS%'}]
    value_fixed: "1"
  - stat: {name: connection_received_bytes, tags: [{name: call, value_format: $call}]}
    value_format: '%COALESCE({"operators":[{"command":"FILTER_STATE","param":"portolan.request_bytes:PLAIN"},"BYTES_RECEIVED"]})%'
  - stat: {name: connection_sent_bytes, tags: [{name: call, value_format: $call}]}
    value_format: '%COALESCE({"operators":[{"command":"FILTER_STATE","param":"portolan.response_bytes:PLAIN"},"BYTES_SENT"]})%'
---
out_tcp/refused_connections:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 1000, enable_eviction: true, prefix: portolan, sharing_name: refused|$namespace}
  counters:
  - stat:
      name: refused_connections
      tags:
      - {name: call, value_format: $call}
      - {name: dialled, value_format: '%DOWNSTREAM_LOCAL_ADDRESS%'}
      - {name: reason, value_format: '%RESPONSE_FLAGS_LONG%'}
    value_fixed: "1"
---
out_tcp/stdout:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
  log_format:
    json_format:
      called: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%'
      detail: '%CONNECTION_TERMINATION_DETAILS%'
      dialled: '%DOWNSTREAM_LOCAL_ADDRESS%'
      duration_ms: '%DURATION%'
      flags: '%RESPONSE_FLAGS%'
      reason: '%RESPONSE_FLAGS_LONG%'
      source: $source
      time: '%START_TIME%'
      tls_failure: '%UPSTREAM_TRANSPORT_FAILURE_REASON%'
      upstream: '%UPSTREAM_HOST%'
    omit_empty_values: true
---
out_tcp/records:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.grpc.v3.TcpGrpcAccessLogConfig
  common_config:
    log_name: records
    grpc_service: {envoy_grpc: {cluster_name: xds|registrar, authority: registrar}}
    transport_api_version: V3
    buffer_flush_interval: 0.250s
    custom_tags:
    - tag: called
      value: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%'
    - {tag: chain_port, value: '%METADATA(LISTENER_FILTER_CHAIN:portolan:port)%'}
    - {tag: entry, value: '%DYNAMIC_METADATA(envoy.filters.http.rbac:enforced_effective_policy_id)%'}
    - {tag: flags, value: '%RESPONSE_FLAGS%'}
    - {tag: local, value: '%METADATA(LISTENER_FILTER_CHAIN:portolan:local)%'}
    - {tag: port, value: '%FILTER_STATE(portolan.port:PLAIN)%'}
    - {tag: server, value: '%UPSTREAM_PEER_URI_SAN%'}
    - {tag: upstream, value: '%UPSTREAM_HOST%'}
---
in_tcp/open calls:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.grpc.v3.TcpGrpcAccessLogConfig
  common_config:
    log_name: open calls
    grpc_service: {envoy_grpc: {cluster_name: xds|registrar, authority: registrar}}
    transport_api_version: V3
    buffer_flush_interval: 0.250s
    custom_tags: [{tag: application, value: '%UPSTREAM_REMOTE_ADDRESS%'}, {tag: time, value: '%EMIT_TIME%'}]
---
in_http/refused_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 256, enable_eviction: true, prefix: portolan, sharing_name: unreached|$service}
  counters:
  - stat:
      name: refused_requests
      tags:
      - {name: call, value_format: $call}
      - {name: dialled, value_format: '%REQ(:AUTHORITY):100%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
in_http/stdout:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stream.v3.StdoutAccessLog
  log_format:
    json_format:
      called: http://default/payments:%FILTER_STATE(portolan.port:PLAIN)%
      code: '%RESPONSE_CODE%'
      detail: '%RESPONSE_CODE_DETAILS%'
      duration_ms: '%DURATION%'
      flags: '%RESPONSE_FLAGS%'
      reason: not http
      source: $source
      time: '%START_TIME%'
      tls_failure: '%UPSTREAM_TRANSPORT_FAILURE_REASON%'
      upstream: '%UPSTREAM_HOST%'
    omit_empty_values: true
---
in_http/stopped_in_tcp_requests:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 20000
    max_histograms: 4000
    enable_eviction: true
    prefix: portolan
    sharing_name: calls|$namespace
  counters:
  - stat:
      name: stopped_in_tcp_requests
      tags:
      - name: condition
        value_format: '%REQUESTED_SERVER_NAME%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                not_matcher:
                  single_predicate:
                    input:
                      name: tag
                      typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                    value_match: {contains: .http.}
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: call, value_format: $call}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
in_http/received_by_pod/unreached:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 256
    max_histograms: 32
    enable_eviction: true
    prefix: portolan
    sharing_name: pod_unreached|
  counters:
  - stat:
      name: received_by_pod
      tags:
      - {name: call, value_format: $pod_call}
      - {name: code, value_format: '%RESPONSE_CODE%'}
      - {name: grpc_status, value_format: '%GRPC_STATUS_NUMBER%'}
      - {name: flags, value_format: '%RESPONSE_FLAGS%'}
      - {name: reason, value_format: '%RESP(x-portolan-reason):50%'}
    value_fixed: "1"
---
in_http/access_service_refusals:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 2000, enable_eviction: true, prefix: portolan, sharing_name: denied|$namespace}
  counters:
  - stat:
      name: access_service_refusals
      tags: [{name: call, value_format: 'destination|%DOWNSTREAM_PEER_URI_SAN%|http://default/payments:'}]
    value_fixed: "1"
---
in_tcp/refused_connections:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 256, enable_eviction: true, prefix: portolan, sharing_name: unreached|$service}
  counters:
  - stat:
      name: refused_connections
      tags:
      - {name: call, value_format: $call}
      - {name: dialled, value_format: '%DOWNSTREAM_LOCAL_ADDRESS%'}
      - {name: reason, value_format: '%RESPONSE_FLAGS_LONG%'}
    value_fixed: "1"
---
in_tcp/access_refused:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 256
    enable_eviction: true
    prefix: portolan
    sharing_name: denied_any_port|$service
  counters:
  - stat:
      name: access_refused
      tags: [{name: call, value_format: $call}, {name: by_service, value_format: "true"}]
    value_fixed: "1"
---
in_tcp/access_service_refusals:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {max_counters: 2000, enable_eviction: true, prefix: portolan, sharing_name: denied|$namespace}
  counters:
  - stat:
      name: access_service_refusals
      tags: [{name: call, value_format: 'destination|%DOWNSTREAM_PEER_URI_SAN%|tcp://default/payments:'}]
    value_fixed: "1"
---
series_listener/stats:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope:
    max_counters: 20000
    max_histograms: 4000
    enable_eviction: true
    prefix: portolan
    sharing_name: calls|$namespace
---
mirror/too_large:
  '@type': type.googleapis.com/envoy.extensions.access_loggers.stats.v3.Config
  stats_scope: {prefix: cluster.mirror|http, sharing_name: mirror|$namespace}
  counters:
  - stat:
      name: too_large
      tags:
      - name: condition
        value_format: '%RESPONSE_CODE_DETAILS%'
        rules:
          matcher_list:
            matchers:
            - predicate:
                single_predicate:
                  input:
                    name: tag
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.stats.v3.StatTagValueInput}
                  value_match: {suffix: request_payload_too_large}
              on_match:
                action:
                  name: transform
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                    drop_tag: {}
          on_no_match:
            action:
              name: transform
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.matching.actions.transform_stat.v3.TransformStat
                drop_stat: {}
      - {name: owner, value_format: '%REQ(x-portolan-owner)%'}
    value_fixed: "1"
