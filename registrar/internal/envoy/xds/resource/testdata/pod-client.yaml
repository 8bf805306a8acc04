Listener/out-http|c1-eth0:
  $ref: pod-single/Listener/out-http|c1-eth0
  filter_chains:
  - $ref: parts/filter-chains/out_http/http
    filters:
    - name: envoy.filters.network.connection_limit
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit
        stat_prefix: out_http
        max_connections: "4294967295"
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.tls.certificate_mappers.on_demand_secret
          factory_key: envoy.hashable_string
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/client'}}
          shared_with_upstream: ONCE
    - $ref: parts/proxies/out_http
      typed_config:
        $call: source|default/client|%METADATA(CLUSTER:portolan:called)%
        $source: spiffe://td.test/ns/default/sa/client
    metadata: {filter_metadata: {portolan: {local: out|c1-eth0|default/client|}}}
  $call: source|default/client|%METADATA(CLUSTER:portolan:called)%
  $source: spiffe://td.test/ns/default/sa/client
---
Listener/out-tcp|c1-eth0:
  $ref: pod-single/Listener/out-tcp|c1-eth0
  filter_chains:
  - $ref: parts/filter-chains/out_tcp/tcp
    filters:
    - name: envoy.filters.network.connection_limit
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.connection_limit.v3.ConnectionLimit
        stat_prefix: out_tcp
        max_connections: "4294967295"
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.tls.certificate_mappers.on_demand_secret
          factory_key: envoy.hashable_string
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/client'}}
          shared_with_upstream: ONCE
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.tcp_proxy.cluster
          format_string: {text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_ADDRESS%'}}
    - $ref: parts/proxies/out_tcp
      typed_config:
        $call: source|default/client|%METADATA(CLUSTER:portolan:called)%
        $source: spiffe://td.test/ns/default/sa/client
    metadata: {filter_metadata: {portolan: {local: out|c1-eth0|default/client|}}}
