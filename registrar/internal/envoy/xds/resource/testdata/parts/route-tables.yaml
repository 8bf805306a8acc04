port|8080:
  name: port|8080
  virtual_hosts:
  - name: own
    domains:
    - payments.aether.internal
    - payments.aether.internal:8080
    - payments.default.aether.internal
    - payments.default.aether.internal:8080
    routes:
    - match:
        prefix: /
        headers:
        - {name: upgrade, present_match: true}
        - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
      direct_response:
        status: 501
        body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - match:
        prefix: /
        headers:
        - {name: x-portolan-request, string_match: {safe_regex: {regex: 'HTTP/1\.1\|(GET|HEAD|OPTIONS)\|0?'}}}
      route:
        cluster: app|c1-eth0|8080
        timeout: 0s
        retry_policy:
          retry_on: retriable-headers
          num_retries: 1
          retry_back_off: {base_interval: 0.001s}
          retriable_headers: [{name: x-portolan-unanswered, present_match: true}]
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
    - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
      route:
        cluster: app|c1-eth0|8080
        timeout: 0s
        retry_policy:
          retry_on: refused-stream
          num_retries: 100
          retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      request_body_buffer_limit: "1048576"
    - match: {prefix: /}
      route: {cluster: app|c1-eth0|8080, timeout: 0s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
  - name: other
    domains: ['*']
    routes:
    - match:
        prefix: /
        headers:
        - name: x-portolan-sni
          string_match: {exact: http.8080.payments.default}
          invert_match: true
          treat_missing_header_as_empty: true
        - {name: ':authority', string_match: {suffix: .aether.internal, ignore_case: true}}
      direct_response:
        status: 421
        body: {inline_string: "portolan: this request is for another port or another service\n"}
      typed_per_filter_config:
        access|c1-eth0|8080|td.test|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
        access|c1-eth0|8080|td.test|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: wrong port or service}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
      - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
    - match:
        prefix: /
        headers:
        - name: x-portolan-sni
          string_match: {exact: http.8080.payments.default}
          invert_match: true
          treat_missing_header_as_empty: true
        - {name: ':authority', string_match: {contains: '.aether.internal:', ignore_case: true}}
      direct_response:
        status: 421
        body: {inline_string: "portolan: this request is for another port or another service\n"}
      typed_per_filter_config:
        access|c1-eth0|8080|td.test|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
        access|c1-eth0|8080|td.test|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: wrong port or service}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
      - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
    - match:
        prefix: /
        headers:
        - {name: upgrade, present_match: true}
        - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
      direct_response:
        status: 501
        body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - match:
        prefix: /
        headers:
        - {name: x-portolan-request, string_match: {safe_regex: {regex: 'HTTP/1\.1\|(GET|HEAD|OPTIONS)\|0?'}}}
      route:
        cluster: app|c1-eth0|8080
        timeout: 0s
        retry_policy:
          retry_on: retriable-headers
          num_retries: 1
          retry_back_off: {base_interval: 0.001s}
          retriable_headers: [{name: x-portolan-unanswered, present_match: true}]
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
    - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
      route:
        cluster: app|c1-eth0|8080
        timeout: 0s
        retry_policy:
          retry_on: refused-stream
          num_retries: 100
          retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      request_body_buffer_limit: "1048576"
    - match: {prefix: /}
      route: {cluster: app|c1-eth0|8080, timeout: 0s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
---
unknown:
  name: unknown
  virtual_hosts:
  - name: any
    domains: ['*']
    routes:
    - match: {prefix: /}
      direct_response:
        status: 421
        body: {inline_string: "portolan: this request is for another port or another service\n"}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: wrong port or service}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
      - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
---
port|9090:
  name: port|9090
  virtual_hosts:
  - name: own
    domains:
    - payments.aether.internal
    - payments.aether.internal:9090
    - payments.default.aether.internal
    - payments.default.aether.internal:9090
    routes:
    - match:
        prefix: /
        headers:
        - {name: upgrade, present_match: true}
        - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
      direct_response:
        status: 501
        body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
      route:
        cluster: app|c1-eth0|9090
        timeout: 0s
        retry_policy:
          retry_on: refused-stream
          num_retries: 100
          retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      request_body_buffer_limit: "1048576"
    - match: {prefix: /}
      route: {cluster: app|c1-eth0|9090, timeout: 0s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
  - name: other
    domains: ['*']
    routes:
    - match:
        prefix: /
        headers:
        - name: x-portolan-sni
          string_match: {exact: http.9090.payments.default}
          invert_match: true
          treat_missing_header_as_empty: true
        - {name: ':authority', string_match: {suffix: .aether.internal, ignore_case: true}}
      direct_response:
        status: 421
        body: {inline_string: "portolan: this request is for another port or another service\n"}
      typed_per_filter_config:
        access|c1-eth0|9090|td.test|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
        access|c1-eth0|9090|td.test|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: wrong port or service}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
      - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
    - match:
        prefix: /
        headers:
        - name: x-portolan-sni
          string_match: {exact: http.9090.payments.default}
          invert_match: true
          treat_missing_header_as_empty: true
        - {name: ':authority', string_match: {contains: '.aether.internal:', ignore_case: true}}
      direct_response:
        status: 421
        body: {inline_string: "portolan: this request is for another port or another service\n"}
      typed_per_filter_config:
        access|c1-eth0|9090|td.test|http: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBACPerRoute}
        access|c1-eth0|9090|td.test|limit: {'@type': type.googleapis.com/envoy.config.route.v3.FilterConfig, disabled: true}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: wrong port or service}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
      - {header: {key: x-portolan-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
    - match:
        prefix: /
        headers:
        - {name: upgrade, present_match: true}
        - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
      direct_response:
        status: 501
        body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
      route:
        cluster: app|c1-eth0|9090
        timeout: 0s
        retry_policy:
          retry_on: refused-stream
          num_retries: 100
          retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      request_body_buffer_limit: "1048576"
    - match: {prefix: /}
      route: {cluster: app|c1-eth0|9090, timeout: 0s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
---
http:
  name: http
  virtual_hosts:
  - name: any
    domains: ['*']
    routes:
    - match:
        prefix: /
        headers:
        - {name: upgrade, present_match: true}
        - {name: content-length, range_match: {start: "1", end: "9223372036854775807"}}
      direct_response:
        status: 501
        body: {inline_string: "portolan: a request with an Upgrade and a body passes only to a tcp port\n"}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: 'protocol: upgrade with a body'}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - match: {prefix: /, headers: [{name: ':authority', string_match: {exact: absent.invalid}}]}
      route:
        cluster: applications|http
        host_rewrite: '%FILTER_STATE(envoy.network.transport_socket.original_dst_address:PLAIN)%'
        timeout: 0s
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
    - match: {prefix: /, headers: [{name: x-portolan-request, string_match: {prefix: HTTP/2|}}]}
      route:
        cluster: applications|http
        timeout: 0s
        retry_policy:
          retry_on: refused-stream
          num_retries: 100
          retry_back_off: {base_interval: 0.002s, max_interval: 0.020s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
      request_body_buffer_limit: "1048576"
    - match:
        prefix: /
        headers:
        - {name: x-portolan-request, string_match: {safe_regex: {regex: 'HTTP/1\.1\|(GET|HEAD|OPTIONS)\|0?'}}}
      route:
        cluster: applications|http
        timeout: 0s
        retry_policy:
          retry_on: retriable-headers
          num_retries: 1
          retry_back_off: {base_interval: 0.001s}
          retriable_headers: [{name: x-portolan-unanswered, present_match: true}]
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
    - match: {prefix: /}
      route: {cluster: applications|http, timeout: 0s}
      request_headers_to_remove: [x-portolan-sni, x-portolan-request]
      response_headers_to_remove: [x-portolan-not-delivered, x-portolan-reason]
---
mirror|http:
  name: mirror|http
  virtual_hosts:
  - name: '|any'
    domains: ['*']
    routes:
    - match:
        prefix: /
        headers:
        - name: x-portolan-protocol
          string_match: {exact: HTTP/2}
          invert_match: true
          treat_missing_header_as_empty: true
      route:
        cluster_header: x-portolan-destination
        timeout: 10s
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
      typed_per_filter_config: {hold_trailers: {'@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.LuaPerRoute}}
      request_headers_to_add:
      - header: {key: x-forwarded-for, value: '%FILTER_STATE(portolan.forwarded_for:PLAIN)%'}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
      request_headers_to_remove:
      - x-portolan-destination
      - x-portolan-subset
      - x-portolan-identity
      - x-portolan-netns
      - x-portolan-protocol
      - x-portolan-forwarded-for
      - x-portolan-owner
      - x-forwarded-for
      - x-envoy-internal
    - match: {prefix: /}
      route: {cluster: mirror|h2, timeout: 0s}
      typed_per_filter_config:
        envoy.filters.http.buffer:
          '@type': type.googleapis.com/envoy.extensions.filters.http.buffer.v3.BufferPerRoute
          disabled: true
      request_headers_to_remove: [x-portolan-protocol]
  response_headers_to_remove: [x-portolan-not-delivered, x-portolan-outcome]
  validate_clusters: false
