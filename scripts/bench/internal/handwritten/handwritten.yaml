# A hand-written configuration for requests from one pod to another, with the same hops and retries as the mesh: a
# listener in the client's network namespace, mTLS to a listener in the server's, and from there to the application's
# port. It does not check where a request belongs, does not preserve the case of header names or other details of
# HTTP/1.1, and its clients call the listener directly, without capture. With two nodes, each Envoy has only the part
# for its local pod.
static_resources:
  listeners:
{{- if .ClientNetns }}
{{- range $version, $port := .Ports }}
  - name: out_{{ $version }}
    address: {socket_address: {address: 127.0.0.1, port_value: {{ $port }}, network_namespace_filepath: "{{ $.ClientNetns }}"}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: out_{{ $version }}
          http_filters:
          - {name: envoy.filters.http.router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}
          route_config:
            virtual_hosts:
            - name: all
              domains: ["*"]
              routes:
              - match: {prefix: /}
                route:
                  cluster: server_{{ $version }}
                  timeout: 0s
                  retry_policy:
                    retry_on: connect-failure,refused-stream,reset-before-request,retriable-headers
                    retriable_headers: [{name: x-not-delivered, present_match: true}]
                    num_retries: 2
                    retry_host_predicate:
                    - name: envoy.retry_host_predicates.previous_hosts
                      typed_config: {"@type": type.googleapis.com/envoy.extensions.retry.host.previous_hosts.v3.PreviousHostsPredicate}
                    host_selection_retry_max_attempts: 3
{{- end }}
  - name: out_tcp
    address: {socket_address: {address: 127.0.0.1, port_value: {{ .TCPPort }}, network_namespace_filepath: "{{ .ClientNetns }}"}}
    filter_chains:
    - filters:
      - name: envoy.filters.network.tcp_proxy
        typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy, stat_prefix: out_tcp, cluster: server_tcp}
{{- end }}
{{- if .ServerNetns }}
  - name: in
    address: {socket_address: {address: "::", ipv4_compat: true, port_value: 16008, network_namespace_filepath: "{{ .ServerNetns }}"}}
    listener_filters:
    - {name: envoy.filters.listener.tls_inspector, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.listener.tls_inspector.v3.TlsInspector}}
    filter_chains:
    - filter_chain_match: {server_names: ["8080"]}
      transport_socket: &server_tls
        name: envoy.transport_sockets.tls
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
          require_client_certificate: true
          disable_stateless_session_resumption: true
          common_tls_context:
            alpn_protocols: [h2, http/1.1]
            tls_params: {tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3}
            tls_certificates: [{certificate_chain: {filename: "{{ .Dir }}/server.pem"}, private_key: {filename: "{{ .Dir }}/server.pem"}}]
            validation_context:
              trusted_ca: {filename: "{{ .Dir }}/root.pem"}
              match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: "spiffe://bench.test/"}}]
      filters:
      - name: envoy.filters.network.http_connection_manager
        typed_config:
          "@type": type.googleapis.com/envoy.extensions.filters.network.http_connection_manager.v3.HttpConnectionManager
          stat_prefix: in
          forward_client_cert_details: SANITIZE_SET
          set_current_client_cert_details: {uri: true}
          local_reply_config:
            mappers:
            - filter: {response_flag_filter: {flags: [UF]}}
              headers_to_add: [{header: {key: x-not-delivered, value: "1"}, append_action: OVERWRITE_IF_EXISTS_OR_ADD}]
          http_filters:
          - {name: envoy.filters.http.router, typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.http.router.v3.Router}}
          route_config:
            virtual_hosts:
            - {name: all, domains: ["*"], routes: [{match: {prefix: /}, route: {cluster: app, timeout: 0s}}]}
    - filter_chain_match: {server_names: [tcp]}
      transport_socket: *server_tls
      filters:
      - name: envoy.filters.network.tcp_proxy
        typed_config: {"@type": type.googleapis.com/envoy.extensions.filters.network.tcp_proxy.v3.TcpProxy, stat_prefix: in_tcp, cluster: app}
{{- end }}
  clusters:
{{- if .ClientNetns }}
{{- range $version, $port := .Ports }}
  - name: server_{{ $version }}
    type: STATIC
    connect_timeout: 1s
    load_assignment:
      cluster_name: server_{{ $version }}
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: {{ $.ServerIP }}, port_value: 16008}}}}]}]
    typed_extension_protocol_options:
      envoy.extensions.upstreams.http.v3.HttpProtocolOptions:
        "@type": type.googleapis.com/envoy.extensions.upstreams.http.v3.HttpProtocolOptions
        explicit_http_config: { {{- $version }}: {} }
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        sni: "8080"
        common_tls_context:
          alpn_protocols: [{{ if eq $version "http2_protocol_options" }}h2{{ else }}http/1.1{{ end }}]
          tls_params: {tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3}
          tls_certificates: [{certificate_chain: {filename: "{{ $.Dir }}/client.pem"}, private_key: {filename: "{{ $.Dir }}/client.pem"}}]
          validation_context:
            trusted_ca: {filename: "{{ $.Dir }}/root.pem"}
            match_typed_subject_alt_names: [{san_type: URI, matcher: {exact: "spiffe://bench.test/ns/default/sa/server"}}]
{{- end }}
  - name: server_tcp
    type: STATIC
    connect_timeout: 1s
    load_assignment:
      cluster_name: server_tcp
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: {{ .ServerIP }}, port_value: 16008}}}}]}]
    transport_socket:
      name: envoy.transport_sockets.tls
      typed_config:
        "@type": type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
        sni: tcp
        max_session_keys: 0
        common_tls_context:
          tls_params: {tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3}
          tls_certificates: [{certificate_chain: {filename: "{{ .Dir }}/client.pem"}, private_key: {filename: "{{ .Dir }}/client.pem"}}]
          validation_context:
            trusted_ca: {filename: "{{ .Dir }}/root.pem"}
            match_typed_subject_alt_names: [{san_type: URI, matcher: {exact: "spiffe://bench.test/ns/default/sa/server"}}]
{{- end }}
{{- if .ServerNetns }}
  - name: app
    type: STATIC
    connect_timeout: 1s
    upstream_bind_config: {source_address: {address: 127.0.0.1, port_value: 0, network_namespace_filepath: "{{ .ServerNetns }}"}}
    load_assignment:
      cluster_name: app
      endpoints: [{lb_endpoints: [{endpoint: {address: {socket_address: {address: 127.0.0.1, port_value: 8080}}}}]}]
{{- end }}
