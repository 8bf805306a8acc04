Cluster/certificate|spiffe://td.test/ns/default/sa/payments:
  name: certificate|spiffe://td.test/ns/default/sa/payments
  alt_stat_name: certificate
  type: STATIC
  load_assignment: {cluster_name: 'certificate|spiffe://td.test/ns/default/sa/payments'}
  transport_socket:
    name: envoy.transport_sockets.tls
    typed_config:
      '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.v3.UpstreamTlsContext
      common_tls_context:
        tls_params: {tls_minimum_protocol_version: TLSv1_3, tls_maximum_protocol_version: TLSv1_3}
        tls_certificate_sds_secret_configs:
        - name: in|spiffe://td.test/ns/default/sa/payments
          sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}
        custom_tls_certificate_selector:
          name: envoy.tls.certificate_selectors.on_demand_secret
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.cert_selectors.on_demand_secret.v3.Config
            config_source: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}
            certificate_mapper:
              name: envoy.tls.upstream_certificate_mappers.filter_state_override
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.transport_sockets.tls.cert_mappers.filter_state_override.v3.Config
                default_value: no|identity
            prefetch_secret_names: ['spiffe://td.test/ns/default/sa/payments']
        combined_validation_context:
          default_validation_context:
            match_typed_subject_alt_names: [{san_type: URI, matcher: {exact: 'spiffe://td.test/ns/default/sa/payments'}}]
          validation_context_sds_secret_config: {name: 'spiffe://td.test', sds_config: {ads: {}, initial_fetch_timeout: 1s, resource_api_version: V3}}
      sni: "0"
      max_session_keys: 0
  metadata: {filter_metadata: {portolan: {certificate: 9414886b1ebf025d}}}
