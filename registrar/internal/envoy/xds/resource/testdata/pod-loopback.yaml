Cluster/app|c1-eth0|8080: {$ref: pod-single/Cluster/app|c1-eth0|8080}
---
Cluster/app|c1-eth0|9090:
  $ref: pod-single-h2/Cluster/app|c1-eth0|9090
  load_assignment:
    endpoints:
    - lb_endpoints:
      - endpoint:
          address: {socket_address: {address: 127.0.0.1, port_value: 9090}}
          additional_addresses: [{address: {socket_address: {address: '::1', port_value: 9090}}}]
  typed_extension_protocol_options:
    envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
      use_downstream_protocol_config:
        http_protocol_options: {$ref: parts/http-options/cluster/http_protocol_options}
        http2_protocol_options: {$ref: parts/http-options/cluster/http2_protocol_options}
      explicit_http_config: null
