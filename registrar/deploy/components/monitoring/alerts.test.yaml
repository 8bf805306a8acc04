# promtool tests of the rules. Each test has the series of a failing node or service, and the series of a healthy one
# for which no alert may fire.
rule_files: [rules.yaml]
evaluation_interval: 1m
tests:
- name: states of a node
  interval: 1m
  input_series:
  - {series: 'portolan_ready{instance="bad"}', values: '0x20'}
  - {series: 'portolan_ready{instance="good"}', values: '1x20'}
  - {series: 'portolan_ready{instance="restarted"}', values: '1x9 0 1x10'}
  - {series: 'portolan_cni_chained{instance="bad"}', values: '0x20'}
  - {series: 'portolan_cni_chained{instance="good"}', values: '1x20'}
  - {series: 'portolan_metrics_missing{instance="bad", process="envoy"}', values: '1x20'}
  - {series: 'portolan_metrics_missing{instance="bad", process="dns"}', values: '0x20'}
  - {series: 'portolan_mesh_dns_connected{instance="bad"}', values: '0x20'}
  - {series: 'portolan_mesh_dns_connected{instance="good"}', values: '1x20'}
  - {series: 'portolan_registry_stale{instance="bad"}', values: '1x20'}
  - {series: 'portolan_registry_stale{instance="good"}', values: '0x20'}
  - {series: 'portolan_routes_watch_failing{instance="bad"}', values: '1x20'}
  - {series: 'portolan_routes_watch_failing{instance="forbidden"}', values: '1x20'}
  - {series: 'portolan_routes_watch_failing{instance="good"}', values: '0x9 1 0x10'}
  - {series: 'portolan_rejected_routes{instance="bad"}', values: '2x20'}
  - {series: 'portolan_rejected_routes{instance="good"}', values: '0x20'}
  - {series: 'portolan_registry_refused{instance="bad"}', values: '2x20'}
  - {series: 'portolan_registry_refused{instance="good"}', values: '0x20'}
  - {series: 'portolan_contested_addresses{instance="bad"}', values: '1x20'}
  - {series: 'portolan_contested_addresses{instance="good"}', values: '0x20'}
  - {series: 'portolan_unreachable_pod_ips{instance="bad"}', values: '1x9 0 1x10'}
  - {series: 'portolan_unreachable_pod_ips{instance="one call"}', values: '1x10 0x10'}
  - {series: 'portolan_claimed_cluster_ips{instance="bad"}', values: '1x20'}
  - {series: 'portolan_claimed_cluster_ips{instance="good"}', values: '0x20'}
  - {series: 'portolan_access_unused_key{instance="a", destination_namespace="shop", key="allow.inbound.aether.io/db"}', values: '1x5 stale'}
  - {series: 'portolan_access_unused_key{instance="b", destination_namespace="shop", key="allow.inbound.aether.io/db"}', values: '_x5 1x15'}
  - {series: 'portolan_access_unused_key{instance="a", destination_namespace="shop", key="allow.inbound.aether.io/new"}', values: '1x5 stale'}
  - {series: 'portolan_attach_missed{instance="bad"}', values: '3x20'}
  - {series: 'portolan_attach_missed{instance="good"}', values: '0x20'}
  - {series: 'portolan_federation_session_state{instance="bad", peer="b.example", state="denied"}', values: '1x20'}
  - {series: 'portolan_federation_session_state{instance="bad", peer="b.example", state="synced"}', values: '0x20'}
  - {series: 'portolan_federation_session_state{instance="good", peer="b.example", state="synced"}', values: '1x20'}
  alert_rule_test:
  - eval_time: 10m
    alertname: PortolanNodeNotReady
    exp_alerts:
    - exp_labels: {severity: critical, instance: bad}
      exp_annotations:
        summary: Pods with mesh annotations do not start on bad.
        description: "Run `registrar status` on the node to see what is missing."
  - eval_time: 10m
    alertname: PortolanNotChained
    exp_alerts:
    - exp_labels: {severity: critical, instance: bad}
      exp_annotations:
        summary: New pods start unmeshed on bad.
        description: The container runtime does not call the CNI plugin. The registrar's log shows why it cannot add the plugin to the chain.
  - eval_time: 10m
    alertname: PortolanMetricsMissing
    exp_alerts:
    - exp_labels: {severity: critical, instance: bad, process: envoy}
      exp_annotations:
        summary: envoy does not respond on bad.
        description: "Check its pod: kubectl -n portolan-system get pods -o wide"
  - eval_time: 10m
    alertname: PortolanDNSDisconnected
    exp_alerts:
    - exp_labels: {severity: critical, instance: bad}
      exp_annotations:
        summary: The mesh DNS does not receive new hostnames on bad.
        description: It serves the last hostnames that it received. Run `registrar status` for the reason.
  - eval_time: 10m
    alertname: PortolanEndpointsOutdated
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad}
      exp_annotations:
        summary: bad does not see new and terminated pods on other nodes.
        description: The registrar cannot reach the Kubernetes API. Calls continue to go to the last known pods.
  - eval_time: 10m
    alertname: PortolanRoutesOutdated
    exp_alerts:
    - exp_labels: {severity: warning, instance: forbidden}
      exp_annotations:
        summary: forbidden does not see changes to HTTPRoutes, GRPCRoutes or ReferenceGrants.
        description: Requests follow the last known routes. The registrar's log shows the reason, such as an outdated ClusterRole.
  - eval_time: 10m
    alertname: PortolanRoutesRejected
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad}
      exp_annotations:
        summary: Envoy on bad rejects the current routes of 2 services.
        description: Requests follow the routes that it last accepted, whatever their status says. The registrar's log shows Envoy's reason.
  - eval_time: 10m
    alertname: PortolanEndpointsRefused
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad}
      exp_annotations:
        summary: Other nodes do not call 2 pods of bad.
        description: The API server refuses their ServiceEndpoints. Check the registrar's log for the reason.
  - eval_time: 10m
    alertname: PortolanAddressContested
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad}
      exp_annotations:
        summary: Pods of several nodes claim the same address.
        description: One of them gets no requests. The registrars' logs name both.
  - eval_time: 15m
    alertname: PortolanPodsUnreachable
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad}
      exp_annotations:
        summary: Pods on bad keep calling pods that do not respond.
        description: The mesh refuses their connections to those pod IPs without counting them. `kubectl portolan check` names the pods.
  - eval_time: 10m
    alertname: PortolanClusterIPClaimed
    exp_alerts:
    - exp_labels: {severity: warning}
      exp_annotations:
        summary: A ServiceEndpoint claims the ClusterIP of a Kubernetes Service.
        description: Its node may be compromised, or the pod range overlaps the Service range. `kubectl portolan check` names the pod and the node.
  - eval_time: 12m
    alertname: PortolanAccessRuleUnused
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, key: allow.inbound.aether.io/db}
      exp_annotations:
        summary: allow.inbound.aether.io/db on the namespace shop protects no pod.
        description: "Its pods may have been renamed or have left the mesh: kubectl -n shop get events --field-selector involvedObject.kind=Namespace"
  - eval_time: 15m
    alertname: PortolanPodsOutside
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad}
      exp_annotations:
        summary: 3 pods on bad are configured for the mesh but are not in it.
        description: "Check their events: kubectl get events -A --field-selector reason=NotMeshed"
  - eval_time: 15m
    alertname: PortolanOtherMeshOutdated
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad, peer: b.example, state: denied}
      exp_annotations:
        summary: Changes to b.example's services are not reaching bad.
        description: Calls continue with the last known services. Run `registrar status` for the reason.

- name: counters of a node
  interval: 1m
  input_series:
  - {series: 'portolan_xds_rejected_responses_total{instance="bad", type="listener"}', values: '0x5 1x15'}
  - {series: 'portolan_xds_rejected_responses_total{instance="bad", type="cluster"}', values: '4x20'}
  - {series: 'envoy_server_stats_overflow_counter{instance="bad"}', values: '0+5x20'}
  - {series: 'envoy_server_stats_overflow_counter{instance="good"}', values: '7x20'}
  - {series: 'envoy_server_stats_overflow_histogram{instance="good"}', values: '0x20'}
  - {series: 'envoy_overload_envoy_resource_monitors_fixed_heap_pressure{instance="bad"}', values: '95x20'}
  - {series: 'envoy_overload_envoy_resource_monitors_fixed_heap_pressure{instance="good"}', values: '89x20'}
  alert_rule_test:
  - eval_time: 10m
    alertname: PortolanEnvoyMemoryHigh
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad}
      exp_annotations:
        summary: Envoy on bad uses 95% of its heap limit.
        description: At 100% it refuses new connections. `portolan_open_connections` shows which services have the most connections.
  - eval_time: 10m
    alertname: PortolanConfigurationRejected
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad, type: listener}
      exp_annotations:
        summary: Envoy on bad rejects part of its configuration.
        description: "`registrar status` on the node shows the listener and Envoy's reason."
  - eval_time: 10m
    alertname: PortolanCallsNotCounted
    exp_alerts:
    - exp_labels: {severity: info, instance: bad}
      exp_annotations:
        summary: Metrics of some calls are missing on bad.
        description: A namespace has reached a limit on its series, as after a port scan or calls to nonexistent hostnames. `kubectl portolan check` names it.

# Time starts at 0. Certificates are valid for an hour and are renewed after 30 minutes. Node "bad" renews its
# certificates only once.
- name: certificates
  interval: 5m
  input_series:
  - {series: 'portolan_identity_soonest_expiry_timestamp_seconds{instance="good"}', values: '3600x5 5400x5 7200x5 9000x5'}
  - {series: 'portolan_identity_soonest_expiry_timestamp_seconds{instance="bad"}', values: '3600x5 5400x17'}
  - {series: 'portolan_identity_soonest_expiry_timestamp_seconds{instance="empty"}', values: '0x23'}
  alert_rule_test:
  - {eval_time: 75m, alertname: PortolanCertificatesNotRenewed}
  - eval_time: 85m
    alertname: PortolanCertificatesNotRenewed
    exp_alerts:
    - exp_labels: {severity: critical, instance: bad}
      exp_annotations:
        summary: Mesh calls on bad will fail in 5m 0s.
        description: The node's certificates are not being renewed. Check the registrar's log for the signer's error.

# The CA of "short" is valid for 100 minutes. The CA of "long" has a twentieth of ten years left, which is more than 30 days.
- name: issuer
  interval: 5m
  input_series:
  - {series: 'portolan_identity_issuer_expiry_timestamp_seconds{job="short", instance="a"}', values: '6060x19'}
  - {series: 'portolan_identity_issuer_start_timestamp_seconds{job="short", instance="a"}', values: '60x19'}
  - {series: 'portolan_identity_issuer_expiry_timestamp_seconds{job="long"}', values: '15768000x19'}
  - {series: 'portolan_identity_issuer_start_timestamp_seconds{job="long"}', values: '-299592000x19'}
  - {series: 'portolan_identity_issuer_expiry_timestamp_seconds{job="spire"}', values: '0x19'}
  - {series: 'portolan_identity_issuer_start_timestamp_seconds{job="spire"}', values: '0x19'}
  - {series: 'portolan_identity_issuer_refusals{job="short", instance="a"}', values: '0x3 1x15'}
  - {series: 'portolan_identity_issuer_refusals{job="short", instance="b"}', values: '0x3 1x15'}
  alert_rule_test:
  - {eval_time: 85m, alertname: PortolanIssuerExpiring}
  - eval_time: 95m
    alertname: PortolanIssuerExpiring
    exp_alerts:
    - exp_labels: {severity: warning, job: short}
      exp_annotations:
        summary: The mesh's CA expires in 6m 0s, and all mesh calls will then fail.
        description: Renew the intermediate or its root. `kubectl portolan ca status` shows why a renewed CA is not in use.
  - {eval_time: 15m, alertname: PortolanIssuerRefused}
  - eval_time: 30m
    alertname: PortolanIssuerRefused
    exp_alerts:
    - exp_labels: {severity: warning, job: short}
      exp_annotations:
        summary: The signer refuses the CA's Secret or the extra roots, and uses the last good version.
        description: "`kubectl portolan ca status` shows the reason."

# The root of "old" is valid for ten years, and has 30 days left after 50 minutes. Its intermediate is valid for a day.
# The root of "first" expires before its intermediate, which PortolanIssuerExpiring reports.
- name: root
  interval: 5m
  input_series:
  - {series: 'portolan_identity_root_expiry_timestamp_seconds{job="old", instance="a"}', values: '2595000x19'}
  - {series: 'portolan_identity_root_start_timestamp_seconds{job="old", instance="a"}', values: '-312765000x19'}
  - {series: 'portolan_identity_issuer_expiry_timestamp_seconds{job="old", instance="a"}', values: '86400x19'}
  - {series: 'portolan_identity_root_expiry_timestamp_seconds{job="first"}', values: '86400x19'}
  - {series: 'portolan_identity_root_start_timestamp_seconds{job="first"}', values: '-312765000x19'}
  - {series: 'portolan_identity_issuer_expiry_timestamp_seconds{job="first"}', values: '86400x19'}
  - {series: 'portolan_identity_root_expiry_timestamp_seconds{job="spire"}', values: '0x19'}
  - {series: 'portolan_identity_root_start_timestamp_seconds{job="spire"}', values: '0x19'}
  - {series: 'portolan_identity_issuer_expiry_timestamp_seconds{job="spire"}', values: '0x19'}
  alert_rule_test:
  - {eval_time: 45m, alertname: PortolanRootExpiring}
  - eval_time: 70m
    alertname: PortolanRootExpiring
    exp_alerts:
    - exp_labels: {severity: warning, job: old}
      exp_annotations:
        summary: A certificate above the mesh's CA expires in 29d 23h 40m 0s, and all mesh calls will then fail.
        description: "`kubectl portolan ca status` names it. Renew it, or move to another root with `kubectl portolan ca rotate`."

- name: calls
  interval: 1m
  input_series:
  # Of 100 requests a minute 10 fail, half of them by their gRPC status.
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="bad", port="9090", code="200", grpc_status="0"}', values: '0+90x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="bad", port="9090", code="503", grpc_status=""}', values: '0+5x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="bad", port="9090", code="200", grpc_status="14"}', values: '0+5x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="bad", port="9090", code="503", failure="server error"}', values: '0+5x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="bad", port="9090", code="200", grpc_status="14", failure="server error"}', values: '0+5x20'}
  # Another port of the same service is healthy. Client errors (4xx) do not count as failures.
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="bad", port="8080", code="200", grpc_status=""}', values: '0+100x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="bad", port="8080", code="404", grpc_status=""}', values: '0+50x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="bad", port="8080", code="500", grpc_status=""}', values: '0+1x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="bad", port="8080", code="500", failure="server error"}', values: '0+1x20'}
  # Calls to unknown hostnames belong to no port.
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="", destination_service="", port="", code="503", grpc_status=""}', values: '0+9x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", code="503", failure="no route"}', values: '0+9x20'}
  - {series: 'portolan_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", code="-"}', values: '0+8x20'}
  - {series: 'portolan_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", code="UF,URX"}', values: '0+2x20'}
  - {series: 'portolan_failed_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", code="UF,URX", failure="pod not reached"}', values: '0+2x20'}
  - {series: 'portolan_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="cache", port="6379", code="-"}', values: '0+9x20'}
  - {series: 'portolan_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="cache", port="6379", code="DC"}', values: '0+9x20'}
  - {series: 'portolan_refused_requests_total{reporter="source", source_namespace="shop", source_service="a", dialled="ghost:1", reason="no such name or port"}', values: '0+1x30'}
  - {series: 'portolan_refused_requests_total{reporter="source", source_namespace="shop", source_service="b", dialled="ghost:1", reason="no such name or port"}', values: '3x30'}
  alert_rule_test:
  - eval_time: 15m
    alertname: PortolanRequestsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: bad, port: "9090"}
      exp_annotations:
        summary: 10% of the requests to port 9090 of shop/bad fail.
        description: The label `failure` of portolan_failed_requests_total shows the type of failure, and `kubectl portolan explain` finds the cause.
  - eval_time: 15m
    alertname: PortolanConnectionsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: db, port: "5432"}
      exp_annotations:
        summary: 20% of the connections to port 5432 of shop/db reach no application.
        description: The label `failure` of portolan_failed_connections_total shows the type of failure, and `kubectl portolan explain` finds the cause.
  - eval_time: 15m
    alertname: PortolanCallsRefused
    exp_alerts:
    - exp_labels: {severity: info, source_namespace: shop, source_service: a, reason: no such name or port}
      exp_annotations:
        summary: "The mesh refuses calls from shop/a: no such name or port."
        description: The label `dialled` of portolan_refused_requests_total and portolan_refused_connections_total contains the hostnames that it calls.

- name: a rate limit is neither a failure nor an access rule
  interval: 1m
  input_series:
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="b", port="80", code="429"}', values: '0+90x20'}
  - {series: 'portolan_refused_requests_total{reporter="source", source_namespace="shop", source_service="a", destination_namespace="shop", destination_service="b", port="80", reason="rate limited"}', values: '0+90x20'}
  - {series: 'portolan_rate_limited_requests_total{reporter="destination", source_service="a", destination_namespace="shop", destination_service="b", port="80", dry_run="false"}', values: '0+90x20'}
  alert_rule_test:
  - {eval_time: 20m, alertname: PortolanRequestsFail}
  - {eval_time: 20m, alertname: PortolanAccessRefused}
  - eval_time: 20m
    alertname: PortolanCallsRefused
    exp_alerts:
    - exp_labels: {severity: info, source_namespace: shop, source_service: a, reason: rate limited}
      exp_annotations:
        summary: "The mesh refuses calls from shop/a: rate limited."
        description: The label `dialled` of portolan_refused_requests_total and portolan_refused_connections_total contains the hostnames that it calls.

- name: plaintext calls
  interval: 1m
  input_series:
  # Of 100 requests a minute 40 are in plaintext. The 10 that fail have both kinds of series, and count together.
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", code="200"}', values: '0+55x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", code="503"}', values: '0+5x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", code="200", mtls="false"}', values: '0+35x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", code="503", mtls="false"}', values: '0+5x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", code="503", failure="server error"}', values: '0+5x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", code="503", mtls="false", failure="server error"}', values: '0+5x20'}
  - {series: 'portolan_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", code="-", mtls="false"}', values: '0+2x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="good", port="80", code="200"}', values: '0+9x20'}
  # A pod got plaintext calls only while it joined the mesh.
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="joined", port="80", code="200", mtls="false"}', values: '0x4 3x15'}
  alert_rule_test:
  - eval_time: 15m
    alertname: PortolanCallsInPlaintext
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: web, port: "80"}
      exp_annotations:
        summary: Some calls to port 80 of shop/web are in plaintext.
        description: The Kubernetes Service has endpoints that do not use the mesh. `kubectl portolan check` names the pods and the reason.
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: db, port: "5432"}
      exp_annotations:
        summary: Some calls to port 5432 of shop/db are in plaintext.
        description: The Kubernetes Service has endpoints that do not use the mesh. `kubectl portolan check` names the pods and the reason.
  - eval_time: 15m
    alertname: PortolanRequestsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: web, port: "80"}
      exp_annotations:
        summary: 10% of the requests to port 80 of shop/web fail.
        description: The label `failure` of portolan_failed_requests_total shows the type of failure, and `kubectl portolan explain` finds the cause.

- name: a route's own responses
  interval: 1m
  input_series:
  # Both parents count only the 404s of their routes. One in two requests to web gets it, and one in a hundred to cart.
  - {series: 'portolan_requests_total{reporter="source", destination_namespace="shop", destination_service="web", port="80", code="404"}', values: '0+10x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", destination_namespace="shop", destination_service="web", port="80", code="404", failure="no matching rule"}', values: '0+10x20'}
  - {series: 'portolan_forwarded_requests_total{reporter="source", destination_namespace="shop", destination_service="web", port="80", backend="shop/v1:80"}', values: '0+10x20'}
  - {series: 'portolan_requests_total{reporter="source", destination_namespace="shop", destination_service="cart", port="80", code="404"}', values: '0+1x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", destination_namespace="shop", destination_service="cart", port="80", code="404", failure="no matching rule"}', values: '0+1x20'}
  - {series: 'portolan_forwarded_requests_total{reporter="source", destination_namespace="shop", destination_service="cart", port="80", backend="shop/v1:80"}', values: '0+99x20'}
  # The pods of pay get one request in a hundred, and fail all of them.
  - {series: 'portolan_requests_total{reporter="source", destination_namespace="shop", destination_service="pay", port="80", code="503"}', values: '0+1x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", destination_namespace="shop", destination_service="pay", port="80", code="503", failure="server error"}', values: '0+1x20'}
  - {series: 'portolan_forwarded_requests_total{reporter="source", destination_namespace="shop", destination_service="pay", port="80", backend="shop/v1:80"}', values: '0+99x20'}
  alert_rule_test:
  - eval_time: 15m
    alertname: PortolanRequestsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: web, port: "80"}
      exp_annotations:
        summary: 50% of the requests to port 80 of shop/web fail.
        description: The label `failure` of portolan_failed_requests_total shows the type of failure, and `kubectl portolan explain` finds the cause.
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: pay, port: "80"}
      exp_annotations:
        summary: 100% of the requests to port 80 of shop/pay fail.
        description: The label `failure` of portolan_failed_requests_total shows the type of failure, and `kubectl portolan explain` finds the cause.

- name: access rules
  interval: 1m
  input_series:
  - {series: 'portolan_access_rule_problems{instance="bad"}', values: '2x20'}
  - {series: 'portolan_access_rule_problems{instance="good"}', values: '0x20'}
  - {series: 'portolan_access_rule_problems{instance="corrected"}', values: '0x14 1 0x4'}
  - {series: 'portolan_access_refused_total{source_service="a", destination_namespace="shop", destination_service="db", port="5432", via="mesh"}', values: '0+2x20'}
  - {series: 'portolan_access_refused_total{source_service="b", destination_namespace="shop", destination_service="db", port="5432", via="mesh"}', values: '0+1x20'}
  # One plaintext client was refused for a moment.
  - {series: 'portolan_access_refused_total{destination_namespace="shop", destination_service="web", port="80", via="plaintext"}', values: '0x12 3x7'}
  alert_rule_test:
  - eval_time: 15m
    alertname: PortolanAccessRuleNotApplied
    exp_alerts:
    - exp_labels: {severity: critical, instance: bad}
      exp_annotations:
        summary: An access rule on bad is invalid or not enforced.
        description: Running pods keep their last valid rule. `kubectl portolan check` names the annotation and the fix.
  - eval_time: 15m
    alertname: PortolanAccessRefused
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: db, port: "5432", via: mesh}
      exp_annotations:
        summary: An access rule keeps refusing mesh callers of shop/db.
        description: "This lists the callers and the rule: kubectl portolan access -n shop db"

- name: failures without an error status
  interval: 1m
  input_series:
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="hangs", port="80", code="0"}', values: '0+9x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="hangs", port="80", code="0", failure="no response"}', values: '0+9x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="breaks", port="80", code="200"}', values: '0+8x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="breaks", port="80", code="200", failure="broken response"}', values: '0+2x20'}
  # Neither a port without a failure series nor a port that is idle since its failures fires an alert.
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="good", port="80", code="200"}', values: '0+9x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="idle", port="80", code="503"}', values: '4x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="idle", port="80", code="503", failure="server error"}', values: '4x20'}
  # One failure of an otherwise idle port does not fire an alert either.
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="once", port="80", code="503"}', values: '_x10 1x10'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="once", port="80", code="503", failure="server error"}', values: '_x10 1x10'}
  # TLS is sent to an HTTP port by its mesh name, and through a Kubernetes Service.
  - {series: 'portolan_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="tls", port="443", code="NR"}', values: '0+3x20'}
  - {series: 'portolan_failed_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="tls", port="443", code="NR", failure="not http"}', values: '0+3x20'}
  - {series: 'portolan_failed_requests_total{reporter="destination", source_service="a", destination_namespace="shop", destination_service="web", port="8443", code="400", failure="not http"}', values: '0+3x20'}
  alert_rule_test:
  - eval_time: 15m
    alertname: PortolanRequestsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: hangs, port: "80"}
      exp_annotations:
        summary: 100% of the requests to port 80 of shop/hangs fail.
        description: The label `failure` of portolan_failed_requests_total shows the type of failure, and `kubectl portolan explain` finds the cause.
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: breaks, port: "80"}
      exp_annotations:
        summary: 25% of the requests to port 80 of shop/breaks fail.
        description: The label `failure` of portolan_failed_requests_total shows the type of failure, and `kubectl portolan explain` finds the cause.
  - eval_time: 15m
    alertname: PortolanConnectionsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: tls, port: "443"}
      exp_annotations:
        summary: 100% of the connections to port 443 of shop/tls reach no application.
        description: The label `failure` of portolan_failed_connections_total shows the type of failure, and `kubectl portolan explain` finds the cause.
  - eval_time: 15m
    alertname: PortolanPortNotHTTP
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: tls, port: "443"}
      exp_annotations:
        summary: Port 443 of shop/tls is declared as HTTP, but receives TLS or raw TCP.
        description: If the application expects this traffic, append `=tcp` to the port in the pod's endpoint.aether.io/ports annotation.
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: web, port: "8443"}
      exp_annotations:
        summary: Port 8443 of shop/web is declared as HTTP, but receives TLS or raw TCP.
        description: If the application expects this traffic, append `=tcp` to the port in the pod's endpoint.aether.io/ports annotation.

# A job calls once every 4 minutes, each time from another node, so every series stays at 1.
- name: new series
  interval: 1m
  input_series:
  - {series: 'portolan_metrics_missing{instance="a", process="envoy"}', values: '0x30'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="a", code="0", mtls="false"}', values: '_x6 1x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="a", code="0", mtls="false", failure="no response"}', values: '_x6 1x20'}
  - {series: 'portolan_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", instance="a", code="NR"}', values: '_x6 1x20'}
  - {series: 'portolan_failed_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", instance="a", code="NR", failure="not http"}', values: '_x6 1x20'}
  - {series: 'portolan_refused_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", instance="a", source_namespace="shop", reason="not http"}', values: '_x6 1x20'}
  - {series: 'portolan_access_refused_total{reporter="destination", source_service="a", destination_namespace="shop", destination_service="vault", port="80", instance="a", via="mesh"}', values: '_x6 1x20'}
  - {series: 'portolan_metrics_missing{instance="b", process="envoy"}', values: '0x30'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="b", code="0", mtls="false"}', values: '_x10 1x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="b", code="0", mtls="false", failure="no response"}', values: '_x10 1x20'}
  - {series: 'portolan_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", instance="b", code="NR"}', values: '_x10 1x20'}
  - {series: 'portolan_failed_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", instance="b", code="NR", failure="not http"}', values: '_x10 1x20'}
  - {series: 'portolan_refused_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", instance="b", source_namespace="shop", reason="not http"}', values: '_x10 1x20'}
  - {series: 'portolan_access_refused_total{reporter="destination", source_service="a", destination_namespace="shop", destination_service="vault", port="80", instance="b", via="mesh"}', values: '_x10 1x20'}
  - {series: 'portolan_metrics_missing{instance="c", process="envoy"}', values: '0x30'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="c", code="0", mtls="false"}', values: '_x14 1x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="c", code="0", mtls="false", failure="no response"}', values: '_x14 1x20'}
  - {series: 'portolan_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", instance="c", code="NR"}', values: '_x14 1x20'}
  - {series: 'portolan_failed_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", instance="c", code="NR", failure="not http"}', values: '_x14 1x20'}
  - {series: 'portolan_refused_connections_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="db", port="5432", instance="c", source_namespace="shop", reason="not http"}', values: '_x14 1x20'}
  - {series: 'portolan_access_refused_total{reporter="destination", source_service="a", destination_namespace="shop", destination_service="vault", port="80", instance="c", via="mesh"}', values: '_x14 1x20'}
  alert_rule_test:
  - eval_time: 17m
    alertname: PortolanRequestsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: web, port: "80"}
      exp_annotations:
        summary: 100% of the requests to port 80 of shop/web fail.
        description: The label `failure` of portolan_failed_requests_total shows the type of failure, and `kubectl portolan explain` finds the cause.
  - eval_time: 17m
    alertname: PortolanConnectionsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: db, port: "5432"}
      exp_annotations:
        summary: 100% of the connections to port 5432 of shop/db reach no application.
        description: The label `failure` of portolan_failed_connections_total shows the type of failure, and `kubectl portolan explain` finds the cause.
  - eval_time: 17m
    alertname: PortolanPortNotHTTP
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: db, port: "5432"}
      exp_annotations:
        summary: Port 5432 of shop/db is declared as HTTP, but receives TLS or raw TCP.
        description: If the application expects this traffic, append `=tcp` to the port in the pod's endpoint.aether.io/ports annotation.
  - eval_time: 17m
    alertname: PortolanCallsRefused
    exp_alerts:
    - exp_labels: {severity: info, source_namespace: shop, source_service: a, reason: not http}
      exp_annotations:
        summary: "The mesh refuses calls from shop/a: not http."
        description: The label `dialled` of portolan_refused_requests_total and portolan_refused_connections_total contains the hostnames that it calls.
  - eval_time: 17m
    alertname: PortolanCallsInPlaintext
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: web, port: "80"}
      exp_annotations:
        summary: Some calls to port 80 of shop/web are in plaintext.
        description: The Kubernetes Service has endpoints that do not use the mesh. `kubectl portolan check` names the pods and the reason.
  - eval_time: 17m
    alertname: PortolanAccessRefused
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: vault, port: "80", via: mesh}
      exp_annotations:
        summary: An access rule keeps refusing mesh callers of shop/vault.
        description: "This lists the callers and the rule: kubectl portolan access -n shop vault"

# A pod that is admitted for a moment keeps alerting, and a single burst does not alert.
- name: pod overloads its node
  interval: 30s
  input_series:
  - {series: 'portolan_pod_overload{instance="a", owner_namespace="ops", owner_pod="load-1", resource="heap"}', values: '1x3 stale 1x10'}
  - {series: 'portolan_pod_overload{instance="a", owner_namespace="ops", owner_pod="burst", resource="cpu-time"}', values: '_x3 1 stale'}
  alert_rule_test:
  - {eval_time: 1m, alertname: PortolanPodOverloadsNode}
  - eval_time: 4m
    alertname: PortolanPodOverloadsNode
    exp_alerts:
    - exp_labels: {severity: warning, instance: a, owner_namespace: ops, owner_pod: load-1, resource: heap}
      exp_annotations:
        summary: Pod ops/load-1 on a exceeds its share of heap.
        description: "`kubectl portolan check` shows the amount and the fix, and `kubectl portolan top -A --by pod` the busiest pods."

- name: dropped telemetry
  interval: 1m
  input_series:
  - {series: 'portolan_telemetry_dropped_total{instance="bad", signal="logs", reason="queue_full"}', values: '0+50x20'}
  - {series: 'portolan_telemetry_dropped_total{instance="bad", signal="spans", reason="queue_full"}', values: '0x20'}
  - {series: 'portolan_telemetry_dropped_total{instance="once", signal="logs", reason="unavailable"}', values: '0x9 512x11'}
  alert_rule_test:
  - eval_time: 13m
    alertname: PortolanTelemetryDropped
    exp_alerts:
    - exp_labels: {severity: warning, instance: bad, signal: logs}
      exp_annotations:
        summary: bad keeps dropping logs for the OpenTelemetry collector.
        description: Calls are not affected. Run `registrar status` for the reason.

# One alert covers all nodes. An unused or brief failover and an import fire none, and the peer's calls fire no other alert.
- name: failover
  interval: 1m
  input_series:
  - {series: 'portolan_failed_over_ports{instance="a", destination_namespace="shop", destination_service="payments", port="80", peer="mesh-a", has_selector="true"}', values: '1x20'}
  - {series: 'portolan_failed_over_ports{instance="b", destination_namespace="shop", destination_service="payments", port="80", peer="mesh-a", has_selector="true"}', values: '1x20'}
  - {series: 'portolan_failed_over_ports{instance="c", destination_namespace="shop", destination_service="payments", port="80", peer="mesh-a", has_selector="true"}', values: '0x20'}
  - {series: 'portolan_failed_over_ports{instance="a", destination_namespace="shop", destination_service="payments", port="5432", peer="mesh-a", has_selector="true"}', values: '0x20'}
  - {series: 'portolan_failed_over_ports{instance="a", destination_namespace="shop", destination_service="brief", port="80", peer="mesh-a", has_selector="true"}', values: '0x13 1x1 0x5'}
  - {series: 'portolan_failed_over_ports{instance="a", destination_namespace="shop", destination_service="payments-a", port="80", peer="mesh-a", has_selector="false"}', values: '1x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="web", destination_namespace="shop", destination_service="payments", port="80", instance="a", code="200", peer="mesh-a"}', values: '0+100x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="web", destination_namespace="shop", destination_service="payments", port="80", instance="a", code="503"}', values: '0+1x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="web", destination_namespace="shop", destination_service="payments", port="80", instance="a", code="503", failure="no ready pod"}', values: '0+1x20'}
  alert_rule_test:
  - eval_time: 15m
    alertname: PortolanPortFailedOver
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: payments, port: "80", peer: mesh-a}
      exp_annotations:
        summary: Calls to port 80 of shop/payments go to the peer mesh-a.
        description: "They return when a pod is ready and listens on the port: kubectl -n shop describe service payments"
  - {eval_time: 15m, alertname: PortolanRequestsFail}
  - {eval_time: 15m, alertname: PortolanCallsInPlaintext}

# The registrar's series of the connections that the kernel refuses appear with the outage, and replace the successful calls.
- name: no ready pod
  interval: 1m
  input_series:
  - {series: 'portolan_requests_total{reporter="source", destination_namespace="shop", destination_service="web", port="80", code="200"}', values: '0+60x10 600x15'}
  - {series: 'portolan_requests_total{reporter="source", destination_namespace="shop", destination_service="web", port="80", code="0", reason="no ready pod"}', values: '_x11 60+60x15'}
  - {series: 'portolan_failed_requests_total{reporter="source", destination_namespace="shop", destination_service="web", port="80", code="0", failure="no ready pod"}', values: '_x11 60+60x15'}
  - {series: 'portolan_connections_total{reporter="source", destination_namespace="shop", destination_service="web", port="81", code="UH", reason="no ready pod"}', values: '_x11 60+60x15'}
  - {series: 'portolan_failed_connections_total{reporter="source", destination_namespace="shop", destination_service="web", port="81", code="UH", failure="no ready pod"}', values: '_x11 60+60x15'}
  alert_rule_test:
  - eval_time: 18m
    alertname: PortolanRequestsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: web, port: "80"}
      exp_annotations:
        summary: 100% of the requests to port 80 of shop/web fail.
        description: The label `failure` of portolan_failed_requests_total shows the type of failure, and `kubectl portolan explain` finds the cause.
  - eval_time: 18m
    alertname: PortolanConnectionsFail
    exp_alerts:
    - exp_labels: {severity: warning, destination_namespace: shop, destination_service: web, port: "81"}
      exp_annotations:
        summary: 100% of the connections to port 81 of shop/web reach no application.
        description: The label `failure` of portolan_failed_connections_total shows the type of failure, and `kubectl portolan explain` finds the cause.

- name: shares
  interval: 1m
  input_series:
  - {series: 'portolan_share_exceeded{instance="a", owner_namespace="ops", resource="routes", effect="refused"}', values: '1x20'}
  - {series: 'portolan_share_exceeded{instance="b", owner_namespace="ops", resource="routes", effect="refused"}', values: '1x20'}
  - {series: 'portolan_share_exceeded{instance="a", owner_namespace="brief", resource="mirrors", effect="dropped"}', values: '_x8 1x2 stale'}
  alert_rule_test:
  - eval_time: 10m
    alertname: PortolanShareExceeded
    exp_alerts:
    - exp_labels: {severity: warning, owner_namespace: ops, resource: routes, effect: refused}
      exp_annotations:
        summary: The namespace ops exceeds its share of routes.
        description: "`kubectl portolan check` names the object and the fix."

# The registrars are replaced one after another. Envoy's old failures reappear with a new pod label, and are not new.
- name: registrar rollout
  interval: 1m
  input_series:
  - {series: 'portolan_metrics_missing{instance="a", pod="old-a", process="envoy"}', values: '0x5 stale'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="a", pod="old-a", code="503"}', values: '50x5 stale'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="a", pod="old-a", code="503", failure="server error"}', values: '50x5 stale'}
  - {series: 'portolan_metrics_missing{instance="a", pod="new-a", process="envoy"}', values: '_x6 0x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="a", pod="new-a", code="503"}', values: '_x6 50x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="a", pod="new-a", code="503", failure="server error"}', values: '_x6 50x20'}
  - {series: 'portolan_metrics_missing{instance="b", pod="old-b", process="envoy"}', values: '0x9 stale'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="b", pod="old-b", code="503"}', values: '50x9 stale'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="b", pod="old-b", code="503", failure="server error"}', values: '50x9 stale'}
  - {series: 'portolan_metrics_missing{instance="b", pod="new-b", process="envoy"}', values: '_x10 0x20'}
  - {series: 'portolan_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="b", pod="new-b", code="503"}', values: '_x10 50x20'}
  - {series: 'portolan_failed_requests_total{reporter="source", source_service="a", destination_namespace="shop", destination_service="web", port="80", instance="b", pod="new-b", code="503", failure="server error"}', values: '_x10 50x20'}
  alert_rule_test:
  - {eval_time: 13m, alertname: PortolanRequestsFail}
