# Accepts TCP at port 10001, and forwards it over TLS to port 10002.
static_resources:
  listeners:
  - address: {socket_address: {address: 127.0.0.1, port_value: 10001}}
    filter_chains:
    - filters:
      - name: tcp_proxy
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy
          stat_prefix: client
          cluster: server
  clusters:
  - name: server
    load_assignment:
      cluster_name: server
      endpoints:
      - lb_endpoints:
        - endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 10002}}}
    # A small SO_SNDBUF only makes the bug easy to hit on loopback. It happens with any size.
    upstream_bind_config:
      socket_options:
      - {level: 1, name: 7, int_value: 4096}
    transport_socket:
      name: tls
      typed_config:
        "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
