in:
  name: envoy.transport_sockets.tls
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.DownstreamTlsContext
    common_tls_context:
      tls_params: {tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3}
      tls_certificate_sds_secret_configs:
      - name: in|spiffe://td.test/ns/default/sa/payments
        sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}
      combined_validation_context:
        default_validation_context: {match_typed_subject_alt_names: [{san_type: URI, matcher: {prefix: 'spiffe://td.test/'}}]}
        validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
      alpn_protocols: [h2, http/1.1]
    require_client_certificate: true
    disable_stateless_session_resumption: true
    disable_stateful_session_resumption: true
---
out_http:
  name: portolan
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
    dynamic_module_config: {name: portolan, do_not_close: true}
    transport_socket_name: http-client
---
out_tcp:
  name: portolan
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
    dynamic_module_config: {name: portolan, do_not_close: true}
    transport_socket_name: client
---
ingress:
  name: portolan
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.transport_sockets.dynamic_modules.v3.DynamicModuleTransportSocket
    dynamic_module_config: {name: portolan, do_not_close: true}
    transport_socket_name: ingress
