version: "2"

run:
  timeout: 20m # a cold build cache is filled first
  relative-path-mode: gomod
  allow-parallel-runners: true
  build-tags: [simulate]

linters:
  default: none
  enable:
    - bodyclose
    - containedctx
    - contextcheck
    - copyloopvar
    - depguard
    - errcheck
    - errorlint
    - exhaustive
    - fatcontext
    - forbidigo
    - gochecknoglobals
    - gochecknoinits
    - godoclint
    - gosec
    - govet
    - importas
    - ineffassign
    - intrange
    - misspell
    - modernize
    - nilerr
    - noctx
    - nolintlint
    - predeclared
    - protogetter
    - revive
    - sloglint
    - staticcheck
    - thelper
    - unconvert
    - unparam
    - unused
    - usetesting
    - wastedassign

  settings:
    # One list per arrow of the layer map in docs/contributing/architecture.md.
    depguard:
      rules:
        plugin:
          list-mode: lax
          files: ["${config-path}/plugins/**"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar, desc: the plugin talks to the registrar through api/}
            - {pkg: k8s.io, desc: the plugin is a short-lived binary and stays small}
            - {pkg: github.com/envoyproxy, desc: the plugin uses no Envoy types}
        registrar:
          list-mode: lax
          files: ["${config-path}/registrar/**"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/plugins, desc: the registrar never imports the plugin}
          allow:
            # Exceptions: these longer prefixes win over the deny above. The registrar
            # programs the same rules as the plugin when it adopts a running pod, repairs a
            # flushed table or probes the kernel.
            - github.com/portolan-mesh/portolan/plugins/capture
            # At DEL the registrar closes the pod's connections. The plugin does it if the registrar is down.
            - github.com/portolan-mesh/portolan/plugins/connection
            # The registrar's own rules in a pod use the same helpers as the capture rules.
            - github.com/portolan-mesh/portolan/plugins/netns
            - github.com/portolan-mesh/portolan/plugins/nft
            # The registrar reads listening sockets with the codec that plugins/connection uses.
            - github.com/portolan-mesh/portolan/plugins/sockdiag
        api:
          list-mode: lax
          files: ["${config-path}/api/**"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar, desc: api is a leaf}
            - {pkg: github.com/portolan-mesh/portolan/plugins, desc: api is a leaf}
            - {pkg: github.com/portolan-mesh/portolan/scripts, desc: api is a leaf}
        model:
          list-mode: lax
          files: ["**/internal/model/**"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar, desc: model is a leaf}
            - {pkg: k8s.io, desc: model has its own types}
            - {pkg: github.com/envoyproxy, desc: model has its own types}
        core:
          list-mode: lax
          # registry/kubernetes is the one backend that speaks to an API server, and services/source does so for services.
          files: ["**/internal/mesh/registry/**", "**/internal/mesh/projection/**", "**/internal/mesh/services/*.go", "**/internal/mesh/routes/*.go", "!**/internal/mesh/registry/kubernetes/**"]
          deny:
            - {pkg: k8s.io, desc: the core has its own types}
            - {pkg: github.com/envoyproxy, desc: the core has its own types}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/pod/source, desc: upstream of the core}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/envoy/xds, desc: downstream of the core}
        federation:
          list-mode: lax
          # federation/kubernetes is the one part that speaks to an API server.
          files: ["**/internal/federation/**", "${config-path}/api/federation/**", "${config-path}/api/hamlet/**", "!**/internal/federation/kubernetes/**"]
          deny:
            - {pkg: k8s.io, desc: federation is the same with and without Kubernetes}
            - {pkg: github.com/envoyproxy, desc: federation has its own types}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/envoy/xds, desc: downstream of the core}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/mesh/registry, desc: imports are no records of endpoints}
        view:
          list-mode: lax
          files: ["**/internal/mesh/projection/**", "**/internal/mesh/services/**", "**/internal/mesh/routes/**", "**/internal/envoy/xds/**"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/mesh/registry, desc: a view takes values and never reads the store}
        subsystems:
          list-mode: lax
          files: ["**/registrar/internal/**", "!**/internal/app/**", "!$test"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/app, desc: only processes wire the subsystems together}
        foundation:
          list-mode: lax
          files: ["**/internal/host/**", "**/internal/kube/**", "!$test"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/dns, desc: host and kube are below the subsystems}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/envoy, desc: host and kube are below the subsystems}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/federation, desc: host and kube are below the subsystems}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/identity, desc: host and kube are below the subsystems}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/inspect, desc: host and kube are below the subsystems}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/installer, desc: host and kube are below the subsystems}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/mesh, desc: host and kube are below the subsystems}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/pod, desc: host and kube are below the subsystems}
        record:
          list-mode: lax
          files: ["**/internal/record/**"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/envoy, desc: the envoy packages produce records}
            - {pkg: github.com/envoyproxy, desc: record has its own types}
        envoy:
          list-mode: lax
          files: ["**/internal/envoy/**", "!$test"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/federation, desc: upstream of Envoy}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/inspect, desc: upstream of Envoy}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/mesh, desc: upstream of Envoy}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/pod, desc: upstream of Envoy}
        observers:
          list-mode: lax
          files: ["**/internal/envoy/stats/**", "**/internal/envoy/metrics/**", "!$test"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/envoy/xds, desc: take the names of statistics from envoy/stats}
        mesh:
          list-mode: lax
          files: ["**/internal/mesh/**", "!$test"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/federation, desc: these call the mesh packages}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/inspect, desc: these call the mesh packages}
            - {pkg: github.com/portolan-mesh/portolan/registrar/internal/pod, desc: these call the mesh packages}
        soak:
          list-mode: strict
          files: ["${config-path}/scripts/cmd/soak/internal/model/**"]
          # The soak test's model shares no code with the product.
          allow: [$gostd]
        shipped:
          list-mode: lax
          # apptest, dnstest and wiretest support tests only, and use scripts/harness/netnstest.
          files: ["${config-path}/api/**", "${config-path}/plugins/**", "${config-path}/registrar/**", "!$test", "!**/apptest/*.go", "!**/dnstest/*.go", "!**/wiretest/*.go"]
          deny:
            - {pkg: github.com/portolan-mesh/portolan/scripts, desc: scripts/ is the test and demo harness; it is not shipped}
            - {pkg: github.com/google/go-cmp, desc: for tests only}
    exhaustive:
      default-signifies-exhaustive: true
    forbidigo:
      analyze-types: true
      forbid:
        - {pattern: '^fmt\.Print.*$', msg: standard output belongs to CNI; write to an io.Writer that the caller gives}
        - {pattern: '^net\.ParseIP$', msg: use netip.ParseAddr}
        - {pattern: '\.Skip(f|Now)?$', pkg: '^testing$', msg: a test that misses something fails and names it}
    gosec:
      # G115: integer conversions are bounded by the parsers; the rule cannot see it.
      excludes: [G115]
    importas:
      no-unaliased: true
      alias:
        - {pkg: github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3, alias: clusterv3}
        - {pkg: github.com/envoyproxy/go-control-plane/envoy/config/core/v3, alias: corev3}
        - {pkg: github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3, alias: endpointv3}
        - {pkg: github.com/envoyproxy/go-control-plane/envoy/config/listener/v3, alias: listenerv3}
        - {pkg: github.com/envoyproxy/go-control-plane/envoy/config/route/v3, alias: routev3}
        - {pkg: github.com/envoyproxy/go-control-plane/envoy/config/bootstrap/v3, alias: bootstrapv3}
        - {pkg: github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3, alias: discoveryv3}
        - {pkg: github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3, alias: tlsv3}
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - {name: blank-imports}
        - {name: context-as-argument}
        - {name: context-keys-type}
        - {name: dot-imports}
        - {name: empty-block}
        - {name: error-naming}
        - {name: error-return}
        - {name: error-strings}
        - {name: errorf}
        - {name: exported}
        - {name: import-shadowing}
        - {name: increment-decrement}
        - {name: indent-error-flow}
        - {name: package-comments}
        - {name: range}
        - {name: receiver-naming}
        - {name: redefines-builtin-id}
        - {name: superfluous-else}
        - {name: time-naming}
        - {name: unexported-return}
        - {name: unreachable-code}
        - {name: unused-parameter}
        - {name: var-declaration}
        - {name: argument-limit, arguments: [5]}
        - {name: function-length, arguments: [0, 60], exclude: ["TEST"]}
        - {name: file-length-limit, arguments: [{max: 400, skipComments: true, skipBlankLines: true}], exclude: ["TEST"]}
    sloglint:
      no-global: all
      static-msg: true
      attr-only: false

  exclusions:
    generated: strict
    presets: [common-false-positives, std-error-handling]
    rules:
      # Tests own -update flags, run commands they wrote themselves and use short-lived requests.
      - path: _test\.go
        linters: [gochecknoglobals, gosec, noctx, unparam]
      # The harness's whole purpose is to run programs by path and to set up node
      # directories with the modes that a node has.
      - path: ^scripts/
        text: G(204|301|302|304|306|702|703)
        linters: [gosec]

issues:
  uniq-by-line: false
  max-issues-per-linter: 0
  max-same-issues: 0

formatters:
  enable: [gci, gofumpt]
  exclusions:
    generated: strict
  settings:
    gci:
      sections: [standard, default, "prefix(github.com/portolan-mesh/portolan)"]
