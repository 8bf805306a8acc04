in_http:
  mappers:
  - filter:
      and_filter:
        filters:
        - {grpc_status_filter: {statuses: [PERMISSION_DENIED]}}
        - extension_filter:
            name: envoy.access_loggers.extension_filters.cel
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
              expression: response.code_details.startsWith('rbac_access_denied')
    body_format_override:
      text_format_source:
        inline_string: |
          portolan: the access rule of this port does not allow %DOWNSTREAM_PEER_URI_SAN% to send %REQ(:METHOD):32% %PATH(NQ:PATH):512%
    headers_to_add:
    - {header: {key: x-portolan-reason, value: not allowed}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
  - filter: {response_flag_filter: {flags: [FI]}}
    body_format_override: {text_format_source: {inline_string: "portolan: an injected fault aborted the request\n"}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: injected fault}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {status_code_filter: {comparison: {value: {default_value: 429}}}}
    body_format_override: {text_format_source: {inline_string: "portolan: the request exceeds the rate limit of this port\n"}}
    headers_to_add:
    - {header: {key: x-portolan-reason, value: rate limited}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
    - {header: {key: retry-after, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
  - filter:
      and_filter:
        filters:
        - {response_flag_filter: {flags: [NC, NFCF, UF, UH, UO]}}
        - extension_filter:
            name: envoy.access_loggers.extension_filters.cel
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
              expression: '''x-portolan-not-delivered'' in response.headers ? response.headers[''x-portolan-not-delivered''] != ''sent=0'' : request.protocol == ''HTTP/1.1'' && upstream.request_attempt_count > 1u'
    headers_to_add:
    - header: {key: x-portolan-reason, value: connection ended without an answer}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {response_flag_filter: {flags: [NC, NFCF, UF, UH, UO]}}
    headers_to_add:
    - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
    - header: {key: x-portolan-reason, value: application not reached}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {response_flag_filter: {flags: [UR]}}
    headers_to_add:
    - header: {key: x-portolan-not-delivered, value: '%RESPONSE_CODE_DETAILS%'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - header: {key: x-portolan-reason, value: connection ended without an answer}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {status_code_filter: {comparison: {value: {default_value: 400}}}}
    headers_to_add: [{header: {key: x-portolan-reason, value: not http}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}]
  - filter: {status_code_filter: {comparison: {value: {default_value: 507}}}}
    status_code: 503
    body_format_override:
      text_format_source: {inline_string: "portolan: an attempt failed, and the request's body is too large to retry\n"}
    headers_to_add:
    - header: {key: x-portolan-reason, value: body too large to retry}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {status_code_filter: {comparison: {value: {default_value: 403}}}}
    body_format_override:
      text_format_source:
        inline_string: |
          portolan: an http port does not pass this Upgrade: %REQ(UPGRADE)%; serve the port as tcp
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: upgrade not supported'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {response_flag_filter: {flags: [UPE]}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: invalid response'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {response_flag_filter: {flags: [NR]}}
    body_format_override:
      text_format_source: {inline_string: "portolan: an http port does not pass CONNECT; serve the port as tcp\n"}
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: CONNECT not supported'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {status_code_filter: {comparison: {value: {default_value: 431}}}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: headers too large'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter:
      and_filter:
        filters:
        - {status_code_filter: {comparison: {value: {default_value: 501}}}}
        - {header_filter: {header: {name: upgrade, present_match: true}}}
    body_format_override:
      text_format_source: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter:
      or_filter:
        filters:
        - {status_code_filter: {comparison: {value: {default_value: 400}}}}
        - {status_code_filter: {comparison: {value: {default_value: 404}}}}
        - {status_code_filter: {comparison: {value: {default_value: 501}}}}
    headers_to_add:
    - {header: {key: x-portolan-reason, value: 'protocol: invalid request'}, append_action: ADD_IF_ABSENT}
  - filter: {status_code_filter: {comparison: {op: GE, value: {default_value: 500}}}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: connection ended without an answer}
      append_action: ADD_IF_ABSENT
---
out_http:
  mappers:
  - filter:
      and_filter:
        filters:
        - {response_flag_filter: {flags: [UH]}}
        - metadata_filter:
            matcher: {filter: portolan, path: [{key: subset}], value: {present_match: true}}
            match_if_key_not_found: false
    body_format_override: {text_format_source: {inline_string: "%DYNAMIC_METADATA(portolan:subset)%: no ready pod matches\n"}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: no ready pod matches}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter:
      and_filter:
        filters:
        - {response_flag_filter: {flags: [NC]}}
        - metadata_filter:
            matcher: {filter: portolan, path: [{key: subset}], value: {present_match: true}}
            match_if_key_not_found: false
    body_format_override:
      text_format_source:
        inline_string: |
          %DYNAMIC_METADATA(portolan:subset)%: Envoy has no cluster for these pods: too many different ones were selected on this node, or its registrar does not answer; read its log
    headers_to_add:
    - header: {key: x-portolan-reason, value: too many subsets or no registrar}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {response_flag_filter: {flags: [NC]}}
    body_format_override:
      text_format_source:
        inline_string: |
          %REQ(:AUTHORITY)%: Envoy has no cluster for this name, and this node's registrar does not answer: check that it runs, and read its log
    headers_to_add:
    - {header: {key: x-portolan-reason, value: no registrar}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
  - filter: {response_flag_filter: {flags: [UH]}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: '%METADATA(CLUSTER:portolan:unavailable)%'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter:
      and_filter:
        filters:
        - {response_flag_filter: {flags: [UF]}}
        - extension_filter:
            name: envoy.access_loggers.extension_filters.cel
            typed_config:
              '@type': type.googleapis.com/envoy.extensions.access_loggers.filters.cel.v3.ExpressionFilter
              expression: upstream.transport_failure_reason.contains('CERTIFICATE')
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'not allowed: certificate refused'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {response_flag_filter: {flags: [UF, UO]}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: pod not reached}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter:
      and_filter:
        filters:
        - {status_code_filter: {comparison: {value: {default_value: 504}}}}
        - {header_filter: {header: {name: content-type, string_match: {prefix: application/grpc}}}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: route timeout}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - {header: {key: grpc-status, value: "4"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
  - filter: {status_code_filter: {comparison: {value: {default_value: 504}}}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: route timeout}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {status_code_filter: {comparison: {value: {default_value: 507}}}}
    status_code: 503
    body_format_override:
      text_format_source: {inline_string: "portolan: an attempt failed, and the request's body is too large to retry\n"}
    headers_to_add:
    - header: {key: x-portolan-reason, value: body too large to retry}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {status_code_filter: {comparison: {value: {default_value: 403}}}}
    body_format_override:
      text_format_source:
        inline_string: |
          portolan: an http port does not pass this Upgrade: %REQ(UPGRADE)%; serve the port as tcp
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: upgrade not supported'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {response_flag_filter: {flags: [UPE]}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: invalid response'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {response_flag_filter: {flags: [NR]}}
    body_format_override:
      text_format_source: {inline_string: "portolan: an http port does not pass CONNECT; serve the port as tcp\n"}
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: CONNECT not supported'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter: {status_code_filter: {comparison: {value: {default_value: 431}}}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: headers too large'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter:
      and_filter:
        filters:
        - {status_code_filter: {comparison: {value: {default_value: 501}}}}
        - {header_filter: {header: {name: upgrade, present_match: true}}}
    body_format_override:
      text_format_source: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
    headers_to_add:
    - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
      append_action: OVERWRITE_IF_EXISTS_OR_ADD
  - filter:
      or_filter:
        filters:
        - {status_code_filter: {comparison: {value: {default_value: 400}}}}
        - {status_code_filter: {comparison: {value: {default_value: 404}}}}
        - {status_code_filter: {comparison: {value: {default_value: 501}}}}
    headers_to_add:
    - {header: {key: x-portolan-reason, value: 'protocol: invalid request'}, append_action: ADD_IF_ABSENT}
  - filter: {status_code_filter: {comparison: {op: GE, value: {default_value: 500}}}}
    headers_to_add:
    - header: {key: x-portolan-reason, value: connection ended without an answer}
      append_action: ADD_IF_ABSENT
