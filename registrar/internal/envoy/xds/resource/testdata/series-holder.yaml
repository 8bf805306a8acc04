Listener/series:
  name: series
  address: {socket_address: {address: 127.0.0.1, port_value: 1}}
  stat_prefix: series
  filter_chains: [{$ref: parts/filter-chains/series}]
  access_log:
  - {name: envoy.access_loggers.stats, typed_config: {$ref: parts/loggers/series_listener/stats}}
  - name: envoy.access_loggers.stats
    typed_config:
      $ref: parts/loggers/series_listener/stats
      stats_scope: {max_counters: 1000, sharing_name: refused|$namespace, max_histograms: null}
  - name: envoy.access_loggers.stats
    typed_config:
      $ref: parts/loggers/series_listener/stats
      stats_scope: {max_counters: 4000, max_histograms: 1000, sharing_name: routes|$namespace}
  - name: envoy.access_loggers.stats
    typed_config:
      $ref: parts/loggers/series_listener/stats
      stats_scope: {max_counters: 4000, sharing_name: dry_run|$namespace, max_histograms: null}
  - name: envoy.access_loggers.stats
    typed_config:
      $ref: parts/loggers/series_listener/stats
      stats_scope: {max_counters: 2000, sharing_name: denied|$namespace, max_histograms: null}
  bind_to_port: false
  $namespace: shop
