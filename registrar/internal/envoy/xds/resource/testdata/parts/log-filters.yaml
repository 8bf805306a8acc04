in_listener/refused_connections:
  extension_filter:
    name: envoy.access_loggers.extension_filters.cel
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
      expression: connection.transport_failure_reason != '' && !(has(connection.peer_certificate_valid) && connection.peer_certificate_valid)
---
in_http/requests:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - or_filter:
        filters:
        - {grpc_status_filter: {statuses: [PERMISSION_DENIED], exclude: true}}
        - extension_filter:
            name: envoy.access_loggers.extension_filters.cel
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
              expression: '!response.code_details.startsWith(''rbac_access_denied'')'
---
in_http/failed_requests:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - or_filter:
        filters:
        - {status_code_filter: {comparison: {op: GE, value: {default_value: 500}}}}
        - {status_code_filter: {comparison: {value: {}}}}
        - {response_flag_filter: {flags: [LR, UC, UPE, UR, UT, DPE, NR, FI]}}
        - and_filter:
            filters:
            - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
            - grpc_status_filter: {statuses: [UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS]}
---
in_http/received_by_pod:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - and_filter:
        filters:
        - runtime_filter:
            runtime_key: portolan.count_by_pod
            percent_sampled: {denominator: MILLION}
            use_independent_randomness: true
        - metadata_filter:
            matcher:
              filter: envoy.filters.http.rbac
              path: [{key: enforced_engine_result}]
              value: {string_match: {exact: allowed}}
            match_if_key_not_found: true
---
in_http/access_refused:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - and_filter:
        filters:
        - {grpc_status_filter: {statuses: [PERMISSION_DENIED]}}
        - extension_filter:
            name: envoy.access_loggers.extension_filters.cel
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
              expression: response.code_details.startsWith('rbac_access_denied')
---
in_http/access_dry_run_requests:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - and_filter:
        filters:
        - metadata_filter:
            matcher:
              filter: envoy.filters.http.rbac
              path: [{key: shadow_effective_policy_id}]
              value: {string_match: {safe_regex: {regex: .+}}}
            match_if_key_not_found: false
        - or_filter:
            filters:
            - {grpc_status_filter: {statuses: [PERMISSION_DENIED], exclude: true}}
            - extension_filter:
                name: envoy.access_loggers.extension_filters.cel
                typed_config:
                  '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                  expression: '!response.code_details.startsWith(''rbac_access_denied'')'
---
in_http/route_requests:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
---
in_http/route_requests/request entry:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - metadata_filter:
        matcher:
          filter: envoy.filters.http.rbac
          path: [{key: enforced_effective_policy_id}]
          value: {string_match: {contains: /}}
        match_if_key_not_found: false
---
in_http/rate_limited_requests:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - or_filter:
        filters:
        - {response_flag_filter: {flags: [RL]}}
        - metadata_filter:
            matcher: {filter: portolan, path: [{key: over_dry_run}], value: {string_match: {exact: "true"}}}
            match_if_key_not_found: false
---
in_http/records:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - and_filter:
        filters:
        - runtime_filter:
            runtime_key: portolan.record_any
            percent_sampled: {denominator: MILLION}
            use_independent_randomness: true
        - or_filter:
            filters:
            - and_filter:
                filters:
                - runtime_filter:
                    runtime_key: portolan.record_traced
                    percent_sampled: {denominator: MILLION}
                    use_independent_randomness: true
                - header_filter:
                    header:
                      name: traceparent
                      string_match: {safe_regex: {regex: '[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f][13579bdf](-.*)?'}}
            - and_filter:
                filters:
                - runtime_filter:
                    runtime_key: portolan.record_slow|c1-eth0
                    percent_sampled: {denominator: MILLION}
                    use_independent_randomness: true
                - duration_filter:
                    comparison: {op: GE, value: {default_value: 4294967295, runtime_key: portolan.record_slow_from|c1-eth0}}
            - runtime_filter:
                runtime_key: portolan.record_all
                percent_sampled: {denominator: MILLION}
                use_independent_randomness: true
            - runtime_filter:
                runtime_key: portolan.record_all|c1-eth0
                percent_sampled: {denominator: MILLION}
                use_independent_randomness: true
            - and_filter:
                filters:
                - or_filter:
                    filters:
                    - or_filter:
                        filters:
                        - {status_code_filter: {comparison: {op: GE, value: {default_value: 400}}}}
                        - and_filter:
                            filters:
                            - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
                            - {grpc_status_filter: {statuses: [OK], exclude: true}}
                    - {status_code_filter: {comparison: {value: {}}}}
                    - {response_flag_filter: {flags: [LR, UC, UPE, UR, UT]}}
                - or_filter:
                    filters:
                    - runtime_filter:
                        runtime_key: portolan.record_failed
                        percent_sampled: {denominator: MILLION}
                        use_independent_randomness: true
                    - runtime_filter:
                        runtime_key: portolan.record_failed|c1-eth0
                        percent_sampled: {denominator: MILLION}
                        use_independent_randomness: true
---
in_http/open calls: {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic]}}
---
out_http_listener/refused_connections: {response_flag_filter: {flags: [NR]}}
---
out_http_listener/stdout:
  and_filter:
    filters:
    - {response_flag_filter: {flags: [NR]}}
    - runtime_filter:
        runtime_key: portolan.log_failures
        percent_sampled: {numerator: 100}
        use_independent_randomness: true
---
out_http_listener/refused_connections/silent client:
  and_filter:
    filters:
    - duration_filter: {comparison: {op: GE, value: {default_value: 1000, runtime_key: portolan.silence}}}
    - extension_filter:
        name: envoy.access_loggers.extension_filters.cel
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
          expression: xds.filter_chain_name == '' && response.flags == 0
---
out_http_listener/stdout/silent client:
  and_filter:
    filters:
    - and_filter:
        filters:
        - duration_filter: {comparison: {op: GE, value: {default_value: 1000, runtime_key: portolan.silence}}}
        - extension_filter:
            name: envoy.access_loggers.extension_filters.cel
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
              expression: xds.filter_chain_name == '' && response.flags == 0
    - runtime_filter:
        runtime_key: portolan.log_failures
        percent_sampled: {numerator: 100}
        use_independent_randomness: true
---
out_http/requests:
  or_filter:
    filters:
    - and_filter:
        filters:
        - {status_code_filter: {comparison: {op: GE, value: {default_value: 100}}}}
        - {status_code_filter: {comparison: {op: LE, value: {default_value: 399}}}}
        - {grpc_status_filter: {statuses: [INTERNAL, PERMISSION_DENIED, UNIMPLEMENTED], exclude: true}}
    - extension_filter:
        name: envoy.access_loggers.extension_filters.cel
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
          expression: '!(!has(xds.cluster_name) && (''x-portolan-reason'' in response.headers ? response.headers[''x-portolan-reason''].startsWith(''protocol:'') : !has(request.method) && has(response.code_details) && response.code_details.startsWith(''http2.'')))'
---
out_http/failed_requests:
  or_filter:
    filters:
    - or_filter:
        filters:
        - {status_code_filter: {comparison: {op: GE, value: {default_value: 500}}}}
        - {status_code_filter: {comparison: {value: {}}}}
        - {response_flag_filter: {flags: [LR, UC, UPE, UR, UT, DPE, NR, FI]}}
        - and_filter:
            filters:
            - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
            - grpc_status_filter: {statuses: [UNKNOWN, DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS]}
    - {status_code_filter: {comparison: {value: {default_value: 403}}}}
    - and_filter:
        filters:
        - {status_code_filter: {comparison: {value: {default_value: 404}}}}
        - metadata_filter:
            matcher: {filter: portolan, path: [{key: routed}], value: {string_match: {contains: /}}}
            match_if_key_not_found: false
    - and_filter:
        filters:
        - or_filter:
            filters:
            - {status_code_filter: {comparison: {op: GE, value: {default_value: 400}}}}
            - and_filter:
                filters:
                - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
                - {grpc_status_filter: {statuses: [OK], exclude: true}}
        - extension_filter:
            name: envoy.access_loggers.extension_filters.cel
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
              expression: response.headers['x-portolan-reason'] == 'injected fault'
---
out_http/refused_requests:
  and_filter:
    filters:
    - or_filter:
        filters:
        - {status_code_filter: {comparison: {op: GE, value: {default_value: 400}}}}
        - and_filter:
            filters:
            - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
            - {grpc_status_filter: {statuses: [OK], exclude: true}}
    - extension_filter:
        name: envoy.access_loggers.extension_filters.cel
        typed_config:
          '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
          expression: '!(response.headers[''x-portolan-reason''] in [''route timeout'', ''injected fault''] || !has(xds.cluster_name) && response.headers[''x-portolan-reason''].startsWith(''protocol:''))'
---
out_http/refused_unrouted_requests:
  or_filter:
    filters:
    - or_filter:
        filters:
        - {status_code_filter: {comparison: {op: GE, value: {default_value: 400}}}}
        - and_filter:
            filters:
            - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
            - {grpc_status_filter: {statuses: [OK], exclude: true}}
    - {status_code_filter: {comparison: {value: {}}}}
---
out_http/stdout:
  or_filter:
    filters:
    - runtime_filter: {runtime_key: portolan.log_all, percent_sampled: {}, use_independent_randomness: true}
    - and_filter:
        filters:
        - or_filter:
            filters:
            - or_filter:
                filters:
                - {status_code_filter: {comparison: {op: GE, value: {default_value: 500}}}}
                - {status_code_filter: {comparison: {value: {}}}}
                - and_filter:
                    filters:
                    - {response_flag_filter: {flags: [LR, UC, UPE, UR, UT]}}
                    - {status_code_filter: {comparison: {op: GE, value: {default_value: 200}}}}
                - and_filter:
                    filters:
                    - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
                    - or_filter:
                        filters:
                        - grpc_status_filter: {statuses: [DEADLINE_EXCEEDED, UNIMPLEMENTED, INTERNAL, UNAVAILABLE, DATA_LOSS]}
                        - and_filter:
                            filters:
                            - {grpc_status_filter: {statuses: [UNKNOWN]}}
                            - extension_filter:
                                name: envoy.access_loggers.extension_filters.cel
                                typed_config:
                                  '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                                  expression: response.flags == 0
            - and_filter:
                filters:
                - or_filter:
                    filters:
                    - {status_code_filter: {comparison: {op: GE, value: {default_value: 400}}}}
                    - and_filter:
                        filters:
                        - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
                        - {grpc_status_filter: {statuses: [OK], exclude: true}}
                - extension_filter:
                    name: envoy.access_loggers.extension_filters.cel
                    typed_config:
                      '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
                      expression: '''x-portolan-reason'' in response.headers'
        - runtime_filter:
            runtime_key: portolan.log_failures
            percent_sampled: {numerator: 100}
            use_independent_randomness: true
---
out_http/route_requests:
  metadata_filter:
    matcher: {filter: portolan, path: [{key: routed}], value: {string_match: {contains: /}}}
    match_if_key_not_found: false
---
out_http/sent_by_pod:
  runtime_filter:
    runtime_key: portolan.count_by_pod
    percent_sampled: {denominator: MILLION}
    use_independent_randomness: true
---
out_http/records:
  and_filter:
    filters:
    - runtime_filter:
        runtime_key: portolan.record_any
        percent_sampled: {denominator: MILLION}
        use_independent_randomness: true
    - or_filter:
        filters:
        - and_filter:
            filters:
            - runtime_filter:
                runtime_key: portolan.record_traced
                percent_sampled: {denominator: MILLION}
                use_independent_randomness: true
            - header_filter:
                header:
                  name: traceparent
                  string_match: {safe_regex: {regex: '[0-9a-f]{2}-[0-9a-f]{32}-[0-9a-f]{16}-[0-9a-f][13579bdf](-.*)?'}}
        - and_filter:
            filters:
            - runtime_filter:
                runtime_key: portolan.record_slow|c1-eth0
                percent_sampled: {denominator: MILLION}
                use_independent_randomness: true
            - duration_filter:
                comparison: {op: GE, value: {default_value: 4294967295, runtime_key: portolan.record_slow_from|c1-eth0}}
        - runtime_filter:
            runtime_key: portolan.record_all
            percent_sampled: {denominator: MILLION}
            use_independent_randomness: true
        - runtime_filter:
            runtime_key: portolan.record_all|c1-eth0
            percent_sampled: {denominator: MILLION}
            use_independent_randomness: true
        - and_filter:
            filters:
            - or_filter:
                filters:
                - or_filter:
                    filters:
                    - {status_code_filter: {comparison: {op: GE, value: {default_value: 400}}}}
                    - and_filter:
                        filters:
                        - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
                        - {grpc_status_filter: {statuses: [OK], exclude: true}}
                - {status_code_filter: {comparison: {value: {}}}}
                - {response_flag_filter: {flags: [LR, UC, UPE, UR, UT]}}
            - or_filter:
                filters:
                - runtime_filter:
                    runtime_key: portolan.record_failed
                    percent_sampled: {denominator: MILLION}
                    use_independent_randomness: true
                - runtime_filter:
                    runtime_key: portolan.record_failed|c1-eth0
                    percent_sampled: {denominator: MILLION}
                    use_independent_randomness: true
---
out_tcp/open_connections:
  extension_filter:
    name: envoy.access_loggers.extension_filters.cel
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
      expression: has(upstream.local_address)
---
out_tcp/connections: {log_type_filter: {types: [TcpConnectionEnd]}}
---
out_tcp/refused_connections:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpConnectionEnd]}}
    - {response_flag_filter: {flags: [NC, NR, UF, UH, UO, URX]}}
---
out_tcp/stdout:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpConnectionEnd]}}
    - or_filter:
        filters:
        - runtime_filter: {runtime_key: portolan.log_all, percent_sampled: {}, use_independent_randomness: true}
        - and_filter:
            filters:
            - {response_flag_filter: {flags: [NC, NR, UF, UH, UO, URX]}}
            - runtime_filter:
                runtime_key: portolan.log_failures
                percent_sampled: {numerator: 100}
                use_independent_randomness: true
---
out_tcp/records:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpConnectionEnd]}}
    - and_filter:
        filters:
        - runtime_filter:
            runtime_key: portolan.record_any
            percent_sampled: {denominator: MILLION}
            use_independent_randomness: true
        - or_filter:
            filters:
            - runtime_filter:
                runtime_key: portolan.record_all
                percent_sampled: {denominator: MILLION}
                use_independent_randomness: true
            - runtime_filter:
                runtime_key: portolan.record_all|c1-eth0
                percent_sampled: {denominator: MILLION}
                use_independent_randomness: true
            - and_filter:
                filters:
                - {response_flag_filter: {flags: [NC, NR, UF, UH, UO, URX]}}
                - or_filter:
                    filters:
                    - runtime_filter:
                        runtime_key: portolan.record_failed
                        percent_sampled: {denominator: MILLION}
                        use_independent_randomness: true
                    - runtime_filter:
                        runtime_key: portolan.record_failed|c1-eth0
                        percent_sampled: {denominator: MILLION}
                        use_independent_randomness: true
---
in_tcp/connections:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - or_filter:
        filters:
        - {response_flag_filter: {flags: [UF, UH, UO, URX]}}
        - extension_filter:
            name: envoy.access_loggers.extension_filters.cel
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
              expression: has(upstream.local_address)
---
in_tcp/access_refused:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - {response_flag_filter: {flags: [NC]}}
---
in_tcp/records:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - and_filter:
        filters:
        - runtime_filter:
            runtime_key: portolan.record_any
            percent_sampled: {denominator: MILLION}
            use_independent_randomness: true
        - or_filter:
            filters:
            - runtime_filter:
                runtime_key: portolan.record_all
                percent_sampled: {denominator: MILLION}
                use_independent_randomness: true
            - runtime_filter:
                runtime_key: portolan.record_all|c1-eth0
                percent_sampled: {denominator: MILLION}
                use_independent_randomness: true
            - and_filter:
                filters:
                - {response_flag_filter: {flags: [NC, NR, UF, UH, UO, URX]}}
                - or_filter:
                    filters:
                    - runtime_filter:
                        runtime_key: portolan.record_failed
                        percent_sampled: {denominator: MILLION}
                        use_independent_randomness: true
                    - runtime_filter:
                        runtime_key: portolan.record_failed|c1-eth0
                        percent_sampled: {denominator: MILLION}
                        use_independent_randomness: true
---
in_http/refused_requests:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - {response_flag_filter: {flags: [NC, NFCF, UF, UH, UO]}}
---
in_http/stdout:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - and_filter:
        filters:
        - and_filter:
            filters:
            - {response_flag_filter: {flags: [DPE]}}
            - {status_code_filter: {comparison: {value: {default_value: 400}}}}
        - runtime_filter:
            runtime_key: portolan.log_failures
            percent_sampled: {numerator: 100}
            use_independent_randomness: true
---
in_http/stopped_in_tcp_requests:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - {response_flag_filter: {flags: [RL, FI]}}
---
in_http/received_by_pod/unreached:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - and_filter:
        filters:
        - runtime_filter:
            runtime_key: portolan.count_by_pod
            percent_sampled: {denominator: MILLION}
            use_independent_randomness: true
        - {response_flag_filter: {flags: [NC, NFCF, UF, UH, UO]}}
---
in_tcp/refused_connections:
  and_filter:
    filters:
    - {log_type_filter: {types: [TcpPeriodic, DownstreamPeriodic], exclude: true}}
    - {response_flag_filter: {flags: [UF, UH, UO, URX]}}
---
mirror/too_large: {status_code_filter: {comparison: {value: {default_value: 413}}}}
