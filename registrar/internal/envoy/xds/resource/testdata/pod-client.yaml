Listener/out-http|c1-eth0:
  $ref: pod-single/Listener/out-http|c1-eth0
  filter_chains:
  - $ref: parts/filter-chains/out_http/http
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: http-client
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
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/client'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/default/sa/client'}
          shared_with_upstream: ONCE
    - $ref: parts/proxies/out_http
      typed_config:
        access_log:
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/requests}
          typed_config: {$ref: parts/loggers/in_http/requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/failed_requests}
          typed_config: {$ref: parts/loggers/out_http/failed_requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/refused_requests}
          typed_config: {$ref: parts/loggers/out_http/refused_requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/refused_unrouted_requests}
          typed_config: {$ref: parts/loggers/out_http/refused_unrouted_requests}
        - name: envoy.access_loggers.stdout
          filter: {$ref: parts/log-filters/out_http/stdout}
          typed_config: {$ref: parts/loggers/out_http/stdout}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/route_requests}
          typed_config: {$ref: parts/loggers/out_http/route_requests}
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/route_requests}
          typed_config:
            $ref: parts/loggers/out_http/forwarded_requests
            counters:
            - stat:
                name: forwarded_requests
                tags:
                - {name: call, value_format: 'source|default/client|%DYNAMIC_METADATA(portolan:routed)%'}
                - {name: backend, value_format: '%METADATA(CLUSTER:portolan:called)%'}
              value_fixed: "1"
        - name: envoy.access_loggers.stats
          filter: {$ref: parts/log-filters/out_http/sent_by_pod}
          typed_config: {$ref: parts/loggers/out_http/sent_by_pod}
        - name: envoy.access_loggers.http_grpc
          filter: {$ref: parts/log-filters/out_http/records}
          typed_config: {$ref: parts/loggers/in_http/records}
        $call: source|default/client|%COALESCE({"operators":[{"command":"CLUSTER_METADATA","param":"portolan:called"},{"command":"DYNAMIC_METADATA","param":"portolan:routed"}]})%
        $source: spiffe://td.test/ns/default/sa/client
    metadata: {filter_metadata: {portolan: {local: out|c1-eth0|default/client|}}}
  $call: source|default/client|%CLUSTER_METADATA(portolan:called)%
  $source: spiffe://td.test/ns/default/sa/client
---
Listener/out-tcp|c1-eth0:
  $ref: pod-single/Listener/out-tcp|c1-eth0
  filter_chains:
  - $ref: parts/filter-chains/out_tcp/tcp
    filters:
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.dynamic_modules.v3.DynamicModuleNetworkFilter
        dynamic_module_config: {name: portolan, do_not_close: true}
        filter_name: client
    - name: portolan
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: portolan.frames
          factory_key: envoy.hashable_string
          format_string: {text_format_source: {inline_string: "true"}}
          shared_with_upstream: ONCE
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
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: 'spiffe://td.test/ns/default/sa/client'}}
          shared_with_upstream: ONCE
        - object_key: envoy.network.upstream_bind_override.network_namespace
          factory_key: envoy.string
          format_string: {text_format_source: {inline_string: /run/portolan/netns/c1-eth0}}
          shared_with_upstream: ONCE
        - object_key: portolan.caller
          factory_key: envoy.hashable_string
          format_string:
            text_format_source: {inline_string: '/run/portolan/netns/c1-eth0 spiffe://td.test/ns/default/sa/client'}
          shared_with_upstream: ONCE
    - name: envoy.filters.network.set_filter_state
      typed_config:
        '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
        on_new_connection:
        - object_key: envoy.tcp_proxy.cluster
          format_string: {text_format_source: {inline_string: '%DOWNSTREAM_LOCAL_ADDRESS%'}}
    - $ref: parts/proxies/out_tcp
      typed_config:
        $call: source|default/client|%CLUSTER_METADATA(portolan:called)%
        $source: spiffe://td.test/ns/default/sa/client
    metadata: {filter_metadata: {portolan: {local: out|c1-eth0|default/client|}}}
