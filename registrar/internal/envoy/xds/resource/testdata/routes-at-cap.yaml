RouteConfiguration/routes|http:
  $ref: routes/RouteConfiguration/routes|http
  virtual_hosts:
  - name: payments
    domains: [payments.aether.internal, 'payments.aether.internal:8080']
    routes: [{match: {prefix: /}, route: {cluster: payments.aether.internal, timeout: 0s}}]
  - name: payments:9090
    domains: ['payments.aether.internal:9090', 'payments.default.aether.internal:9090']
    routes: [{match: {prefix: /}, route: {cluster: 'payments.aether.internal:9090', timeout: 0s}}]
  - name: '|refused'
    domains:
    - db.aether.internal
    - db.aether.internal:*
    - payments.aether.internal:*
    - payments.default.aether.internal:*
    routes:
    - match:
        prefix: /
        headers:
        - name: :authority
          string_match:
            safe_regex:
              regex: '[^:]*|[^:]*:([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5])'
      direct_response: {status: 503, body: {inline_string: "portolan: no pod serves this name and port\n"}}
      response_headers_to_add:
      - {header: {key: x-portolan-reason, value: no such port}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
    - match: {prefix: /}
      direct_response: {status: 404, body: {inline_string: "portolan: no such name in the mesh\n"}}
      response_headers_to_add:
      - {header: {key: x-portolan-reason, value: no such name}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
  - name: '|absent'
    domains: [absent.invalid]
    routes:
    - match: {prefix: /}
      route:
        cluster_header: x-portolan-destination
        host_rewrite: '%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:host"},"DOWNSTREAM_LOCAL_ADDRESS"]})%'
        timeout: 0s
      typed_per_filter_config:
        envoy.filters.http.on_demand: {'@type': type.googleapis.com/envoy.extensions.filters.http.on_demand.v3.PerRouteConfig}
  - name: '|any'
    domains: ['*']
    routes:
    - match:
        prefix: /
        headers:
        - name: :authority
          string_match:
            safe_regex:
              regex: '[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.)?aether\.internal(:([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5]))?'
      direct_response: {status: 503, body: {inline_string: "portolan: no pod serves this name and port\n"}}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: too many unknown names}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
    - match: {prefix: /}
      direct_response: {status: 404, body: {inline_string: "portolan: no such name in the mesh\n"}}
      response_headers_to_add:
      - {header: {key: x-portolan-reason, value: no such name}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}
  - name: '|subset'
    domains: [subset.invalid]
    routes:
    - match:
        prefix: /
        headers:
        - name: x-portolan-subset
          string_match:
            safe_regex:
              regex: (([a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?\.){1,3}aether\.internal(:([1-9][0-9]{0,3}|[1-5][0-9]{4}|6[0-4][0-9]{3}|65[0-4][0-9]{2}|655[0-2][0-9]|6553[0-5]))?)\?[ -~]*
      route:
        cluster_header: x-portolan-subset
        host_rewrite: '%DYNAMIC_METADATA(portolan:authority)%'
        timeout: 0s
      typed_per_filter_config:
        envoy.filters.http.on_demand: {'@type': type.googleapis.com/envoy.extensions.filters.http.on_demand.v3.PerRouteConfig}
    - match: {prefix: /}
      direct_response:
        status: 404
        body: {inline_string: "portolan: requests can select pods only of services of this mesh\n"}
      response_headers_to_add:
      - header: {key: x-portolan-reason, value: no service to select pods of}
        append_action: OVERWRITE_IF_EXISTS_OR_ADD
