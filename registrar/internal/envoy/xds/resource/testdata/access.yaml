TypedExtensionConfig/access|c1-eth0|5432|td.test|tcp:
  $ref: pod-tcp/TypedExtensionConfig/access|c1-eth0|5432|td.test|tcp
  typed_config:
    on_downstream_tls_handshake:
    - object_key: envoy.tcp_proxy.cluster
      format_string:
        text_format_source:
          inline_string: '%CEL(true && (connection.uri_san_peer_certificate in ["spiffe://td.test/ns/shop/sa/checkout"]) ? "app|c1-eth0|5432" : '''')%'
      skip_if_empty: true
    - object_key: envoy.tcp_proxy.cluster
      format_string:
        text_format_source:
          inline_string: '%CEL(true && (connection.uri_san_peer_certificate.startsWith("spiffe://td.test/ns/ops/sa/")) ? "app|c1-eth0|5432" : '''')%'
      skip_if_empty: true
    on_new_connection: null
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|http:
  $ref: pod-single/TypedExtensionConfig/access|c1-eth0|8080|td.test|http
  typed_config:
    matcher:
      matcher_tree:
        input:
          name: uri_san
          typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
        exact_match_map:
          map:
            spiffe://td.test/ns/shop/sa/checkout:
              action: {name: ALLOW, typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: ALLOW}}
      on_no_match:
        matcher:
          matcher_tree:
            input:
              name: uri_san
              typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
            prefix_match_map:
              map:
                spiffe://td.test/ns/ops/sa/:
                  action: {name: ALLOW, typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: ALLOW}}
          on_no_match:
            action:
              name: DENY
              typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: DENY, action: DENY}
---
TypedExtensionConfig/access|c1-eth0|8080|td.test|limit: {$ref: pod-single/TypedExtensionConfig/access|c1-eth0|8080|td.test|limit}
---
TypedExtensionConfig/access|c1-eth0|9090|td.test|http: {$ref: pod-single-h2/TypedExtensionConfig/access|c1-eth0|9090|td.test|http}
---
TypedExtensionConfig/access|c1-eth0|9090|td.test|limit: {$ref: pod-single-h2/TypedExtensionConfig/access|c1-eth0|9090|td.test|limit}
---
TypedExtensionConfig/access|c1-eth0|5432|td.mesh-b|tcp:
  name: access|c1-eth0|5432|td.mesh-b|tcp
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
    on_downstream_tls_handshake:
    - object_key: envoy.tcp_proxy.cluster
      format_string:
        text_format_source:
          inline_string: '%CEL(true && (connection.uri_san_peer_certificate in ["spiffe://td.mesh-b/ns/shop/sa/checkout"]) ? "app|c1-eth0|5432" : '''')%'
      skip_if_empty: true
---
TypedExtensionConfig/access|c1-eth0|8080|td.mesh-b|http:
  name: access|c1-eth0|8080|td.mesh-b|http
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
    matcher:
      matcher_tree:
        input:
          name: uri_san
          typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
        exact_match_map:
          map:
            spiffe://td.mesh-b/ns/shop/sa/checkout:
              action: {name: ALLOW, typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: ALLOW}}
      on_no_match:
        matcher:
          on_no_match:
            action:
              name: DENY
              typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: DENY, action: DENY}
---
TypedExtensionConfig/access|c1-eth0|8080|td.mesh-b|limit:
  name: access|c1-eth0|8080|td.mesh-b|limit
  typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
---
TypedExtensionConfig/access|c1-eth0|8080|td.mesh-b|gate:
  name: access|c1-eth0|8080|td.mesh-b|gate
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite
    matcher:
      matcher_list:
        matchers:
        - predicate:
            not_matcher:
              single_predicate:
                input:
                  name: sni
                  typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.ServerNameInput}
                value_match: {exact: 8080.payments.default.mesh-b.aether.internal}
          on_match:
            action:
              name: run
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.ExecuteFilterAction
                typed_config:
                  name: envoy.filters.http.lua
                  typed_config:
                    '@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
                    default_source_code:
                      inline_string: function envoy_on_request(request) request:streamInfo():drainConnectionUponCompletion() end
---
TypedExtensionConfig/access|c1-eth0|9090|td.mesh-b|http:
  name: access|c1-eth0|9090|td.mesh-b|http
  typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC}
---
TypedExtensionConfig/access|c1-eth0|9090|td.mesh-b|limit:
  name: access|c1-eth0|9090|td.mesh-b|limit
  typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
---
TypedExtensionConfig/access|c1-eth0|9090|td.mesh-b|gate:
  name: access|c1-eth0|9090|td.mesh-b|gate
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite
    matcher:
      on_no_match:
        action:
          name: run
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.ExecuteFilterAction
            typed_config:
              name: envoy.filters.http.lua
              typed_config:
                '@type': type.googleapis.com/envoy.extensions.filters.http.lua.v3.Lua
                default_source_code:
                  inline_string: function envoy_on_request(request) request:streamInfo():drainConnectionUponCompletion() end
---
TypedExtensionConfig/access|c1-eth0|5432|td.mesh-c|tcp:
  name: access|c1-eth0|5432|td.mesh-c|tcp
  typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config}
---
TypedExtensionConfig/access|c1-eth0|0|td.test|http:
  name: access|c1-eth0|0|td.test|http
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.http.rbac.v3.RBAC
    matcher:
      matcher_tree:
        input:
          name: port
          typed_config:
            '@type': type.googleapis.com/envoy.extensions.matching.common_inputs.network.v3.FilterStateInput
            key: portolan.port
        exact_match_map:
          map:
            "5432":
              matcher:
                matcher_tree:
                  input:
                    name: uri_san
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                  exact_match_map:
                    map:
                      spiffe://td.test/ns/shop/sa/checkout:
                        action: {name: ALLOW, typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: ALLOW}}
                on_no_match:
                  matcher:
                    matcher_tree:
                      input:
                        name: uri_san
                        typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                      prefix_match_map:
                        map:
                          spiffe://td.test/ns/ops/sa/:
                            action: {name: ALLOW, typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: ALLOW}}
                    on_no_match:
                      action:
                        name: DENY
                        typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: DENY, action: DENY}
            "8080":
              matcher:
                matcher_tree:
                  input:
                    name: uri_san
                    typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                  exact_match_map:
                    map:
                      spiffe://td.test/ns/shop/sa/checkout:
                        action: {name: ALLOW, typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: ALLOW}}
                on_no_match:
                  matcher:
                    matcher_tree:
                      input:
                        name: uri_san
                        typed_config: {'@type': type.googleapis.com/envoy.extensions.matching.common_inputs.ssl.v3.UriSanInput}
                      prefix_match_map:
                        map:
                          spiffe://td.test/ns/ops/sa/:
                            action: {name: ALLOW, typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: ALLOW}}
                    on_no_match:
                      action:
                        name: DENY
                        typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: DENY, action: DENY}
            "9090":
              action: {name: ALLOW, typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: ALLOW}}
      on_no_match:
        matcher:
          on_no_match:
            action:
              name: DENY
              typed_config: {'@type': type.googleapis.com/envoy.config.rbac.v3.Action, name: DENY, action: DENY}
---
TypedExtensionConfig/access|c1-eth0|0|td.test|limit:
  name: access|c1-eth0|0|td.test|limit
  typed_config: {'@type': type.googleapis.com/envoy.extensions.filters.http.composite.v3.Composite}
---
TypedExtensionConfig/access|c1-eth0|0|td.test|tcp:
  name: access|c1-eth0|0|td.test|tcp
  typed_config:
    '@type': type.googleapis.com/envoy.extensions.filters.network.set_filter_state.v3.Config
    on_downstream_tls_handshake:
    - object_key: envoy.tcp_proxy.cluster
      format_string:
        text_format_source:
          inline_string: '%CEL(filter_state[''portolan.port''] == b''5432'' && (connection.uri_san_peer_certificate in ["spiffe://td.test/ns/shop/sa/checkout"]) ? "applications|tcp" : '''')%'
      skip_if_empty: true
    - object_key: envoy.tcp_proxy.cluster
      format_string:
        text_format_source:
          inline_string: '%CEL(filter_state[''portolan.port''] == b''5432'' && (connection.uri_san_peer_certificate.startsWith("spiffe://td.test/ns/ops/sa/")) ? "applications|tcp" : '''')%'
      skip_if_empty: true
    - object_key: envoy.tcp_proxy.cluster
      format_string:
        text_format_source:
          inline_string: '%CEL(filter_state[''portolan.port''] == b''8080'' && (connection.uri_san_peer_certificate in ["spiffe://td.test/ns/shop/sa/checkout"]) ? "applications|tcp" : '''')%'
      skip_if_empty: true
    - object_key: envoy.tcp_proxy.cluster
      format_string:
        text_format_source:
          inline_string: '%CEL(filter_state[''portolan.port''] == b''8080'' && (connection.uri_san_peer_certificate.startsWith("spiffe://td.test/ns/ops/sa/")) ? "applications|tcp" : '''')%'
      skip_if_empty: true
    - object_key: envoy.tcp_proxy.cluster
      format_string:
        text_format_source:
          inline_string: '%CEL(filter_state[''portolan.port''] == b''9090'' && (true) ? "applications|tcp" : '''')%'
      skip_if_empty: true
