apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: portolan
  namespace: portolan-system
  labels: {app.kubernetes.io/part-of: portolan}
spec:
  groups:
  - name: portolan-nodes
    rules:
    # Fires if pods cannot join the mesh on a node.
    - alert: PortolanNodeNotReady
      expr: portolan_ready == 0
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: Pods with mesh annotations do not start on {{ $labels.instance }}.
        description: "Run `registrar status` on the node to see what is missing."
    # Fires if a node's container runtime is not configured to call the CNI plugin, so new pods start unmeshed.
    - alert: PortolanNotChained
      expr: portolan_cni_chained == 0
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: New pods start unmeshed on {{ $labels.instance }}.
        description: The container runtime does not call the CNI plugin. The registrar's log shows why it cannot add the plugin to the chain.
    # Fires if a node's Envoy or mesh DNS does not respond.
    - alert: PortolanMetricsMissing
      expr: portolan_metrics_missing == 1
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: "{{ $labels.process }} does not respond on {{ $labels.instance }}."
        description: "Check its pod: kubectl -n portolan-system get pods -o wide"
    # Fires if a node's mesh DNS receives no new hostnames from the registrar.
    - alert: PortolanDNSDisconnected
      expr: portolan_mesh_dns_connected == 0
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: The mesh DNS does not receive new hostnames on {{ $labels.instance }}.
        description: It serves the last hostnames that it received. Run `registrar status` for the reason.
    # Fires if a registrar cannot reach the Kubernetes API.
    - alert: PortolanEndpointsOutdated
      expr: portolan_registry_stale == 1
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: "{{ $labels.instance }} does not see new and terminated pods on other nodes."
        description: The registrar cannot reach the Kubernetes API. Calls continue to go to the last known pods.
    # Fires if a node cannot watch routes. See docs/reference/routes.md.
    - alert: PortolanRoutesOutdated
      # PortolanEndpointsOutdated already reports an outage of the API server.
      expr: portolan_routes_watch_failing == 1 unless on (instance) portolan_registry_stale == 1
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: "{{ $labels.instance }} does not see changes to HTTPRoutes, GRPCRoutes or ReferenceGrants."
        description: Requests follow the last known routes. The registrar's log shows the reason, such as an outdated ClusterRole.
    # Fires if a node's Envoy rejects routes.
    - alert: PortolanRoutesRejected
      expr: portolan_rejected_routes > 0
      for: 2m
      labels: {severity: warning}
      annotations:
        summary: Envoy on {{ $labels.instance }} rejects the current routes of {{ $value }} services.
        description: Requests follow the routes that it last accepted, whatever their status says. The registrar's log shows Envoy's reason.
    # Fires if the API server refuses a node's ServiceEndpoints.
    - alert: PortolanEndpointsRefused
      expr: portolan_registry_refused > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: Other nodes do not call {{ $value }} pods of {{ $labels.instance }}.
        description: The API server refuses their ServiceEndpoints. Check the registrar's log for the reason.
    # Fires if pods on several nodes claim the same address.
    - alert: PortolanAddressContested
      expr: portolan_contested_addresses > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: Pods of several nodes claim the same address.
        description: One of them gets no requests. The registrars' logs name both.
    # Fires if a node's pods keep calling pods that do not respond. See docs/reference/services.md#unreachable-pods.
    - alert: PortolanPodsUnreachable
      # One call that times out causes a refusal of 10 minutes. The range bridges the gap until the next call renews it.
      expr: max_over_time(portolan_unreachable_pod_ips[2m]) > 0
      for: 15m
      labels: {severity: warning}
      annotations:
        summary: Pods on {{ $labels.instance }} keep calling pods that do not respond.
        description: The mesh refuses their connections to those pod IPs without counting them. `kubectl portolan check` names the pods.
    # Fires if a ServiceEndpoint claims the ClusterIP of a Kubernetes Service.
    - alert: PortolanClusterIPClaimed
      expr: max(portolan_claimed_cluster_ips) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: A ServiceEndpoint claims the ClusterIP of a Kubernetes Service.
        description: Its node may be compromised, or the pod range overlaps the Service range. `kubectl portolan check` names the pod and the node.
    # Fires if the last day's trend shows that a node will run out of VIPs for mesh hostnames within 30 days.
    - alert: PortolanAddressesRunOut
      # The rule extrapolates the last day over a month. It waits a day before firing to exclude a new node, which
      # allocates addresses for all services in one step.
      expr: predict_linear(portolan_free_addresses[1d], 30 * 86400) <= 0
      for: 1d
      labels: {severity: warning}
      annotations:
        summary: "{{ $labels.instance }} will run out of addresses for new services within a month."
        description: It reserves the addresses of deleted services for its longest-running pods. Recreate these pods, or use a larger vipRange.
    # Fires if running pods that should be in the mesh are unmeshed.
    - alert: PortolanPodsOutside
      expr: portolan_attach_missed > 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: "{{ $value }} pods on {{ $labels.instance }} are configured for the mesh but are not in it."
        description: "Check their events: kubectl get events -A --field-selector reason=NotMeshed"
    # Fires if an access rule is invalid or not in force.
    - alert: PortolanAccessRuleNotApplied
      expr: portolan_access_rule_problems > 0
      for: 2m
      labels: {severity: critical}
      annotations:
        summary: An access rule on {{ $labels.instance }} is invalid or not enforced.
        description: Running pods keep their last valid rule. `kubectl portolan check` names the annotation and the fix.
    # Fires if a namespace's access key protects no pod.
    - alert: PortolanAccessRuleUnused
      # The node that reports a key can change.
      expr: max by (destination_namespace, key) (portolan_access_unused_key) == 1
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: "{{ $labels.key }} on the namespace {{ $labels.destination_namespace }} protects no pod."
        description: "Its pods may have been renamed or have left the mesh: kubectl -n {{ $labels.destination_namespace }} get events --field-selector involvedObject.kind=Namespace"
    # Fires if a node's earliest certificate has less than 20% of the longest time that was left during the last day.
    - alert: PortolanCertificatesNotRenewed
      # Certificates are renewed at half of their lifetime, which differs between meshes. The rule therefore compares
      # the remaining time with its maximum over the last day.
      expr: |
        (portolan_identity_soonest_expiry_timestamp_seconds > 0) - time()
          < 0.2 * max_over_time(((portolan_identity_soonest_expiry_timestamp_seconds > 0) - time())[1d:5m])
      for: 5m
      labels: {severity: critical}
      annotations:
        summary: Mesh calls on {{ $labels.instance }} will fail in {{ $value | humanizeDuration }}.
        description: The node's certificates are not being renewed. Check the registrar's log for the signer's error.
    # Fires if the earliest-expiring certificate in the CA's chain has less than 15% of its lifetime left, and less
    # than 30 days.
    - alert: PortolanIssuerExpiring
      # Less than 15% of the lifetime, and less than 30 days, is left. cert-manager renews with a third left by default.
      expr: |
        min by (job) (
          (portolan_identity_issuer_expiry_timestamp_seconds > 0) - time()
            < clamp_max(0.15 * (portolan_identity_issuer_expiry_timestamp_seconds - portolan_identity_issuer_start_timestamp_seconds), 30 * 86400)
        )
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: The mesh's CA expires in {{ $value | humanizeDuration }}, and all mesh calls will then fail.
        description: "Renew the intermediate or its root. `kubectl portolan ca status` shows why a renewed CA is not in use."
    # Fires if a certificate above the CA has less than 15% of its lifetime left, and less than 30 days, although another
    # certificate expires first.
    - alert: PortolanRootExpiring
      # A short-lived intermediate hides its root from PortolanIssuerExpiring, which covers the certificate that expires first.
      expr: |
        min by (job) (
          (portolan_identity_root_expiry_timestamp_seconds > portolan_identity_issuer_expiry_timestamp_seconds) - time()
            < clamp_max(0.15 * (portolan_identity_root_expiry_timestamp_seconds - portolan_identity_root_start_timestamp_seconds), 30 * 86400)
        )
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: A certificate above the mesh's CA expires in {{ $value | humanizeDuration }}, and all mesh calls will then fail.
        description: "`kubectl portolan ca status` names it. Renew it, or move to another root with `kubectl portolan ca rotate`."
    # Fires if the signer refuses the CA's Secret or the extra roots.
    - alert: PortolanIssuerRefused
      expr: max by (job) (portolan_identity_issuer_refusals) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: The signer refuses the CA's Secret or the extra roots, and uses the last good version.
        description: "`kubectl portolan ca status` shows the reason."
    # Fires if a node's Envoy has rejected part of its configuration in the last 10 minutes.
    - alert: PortolanConfigurationRejected
      expr: sum by (instance, type) (increase(portolan_xds_rejected_responses_total[10m])) > 0
      labels: {severity: warning}
      annotations:
        summary: Envoy on {{ $labels.instance }} rejects part of its configuration.
        description: "`registrar status` on the node shows the {{ $labels.type }} and Envoy's reason."
    # Fires if a node's Envoy uses at least 90% of its heap limit. See docs/reference/capacity.md#memory.
    - alert: PortolanEnvoyMemoryHigh
      expr: envoy_overload_envoy_resource_monitors_fixed_heap_pressure >= 90
      for: 1m
      labels: {severity: warning}
      annotations:
        summary: Envoy on {{ $labels.instance }} uses {{ $value }}% of its heap limit.
        description: At 100% it refuses new connections. `portolan_open_connections` shows which services have the most connections.
    # Fires if a namespace exceeds a share. See docs/reference/shares.md.
    - alert: PortolanShareExceeded
      # Most shares are the same on every node, so the rule fires once for the cluster.
      expr: max by (owner_namespace, resource, effect) (portolan_share_exceeded) > 0
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: The namespace {{ $labels.owner_namespace }} exceeds its share of {{ $labels.resource }}.
        description: "`kubectl portolan check` names the object and the fix."
    # Fires if a pod uses too much of its node's Envoy or TCP memory. See docs/reference/capacity.md#find-the-busiest-pod.
    - alert: PortolanPodOverloadsNode
      expr: max_over_time(portolan_pod_overload[1m]) > 0
      for: 2m
      labels: {severity: warning}
      annotations:
        summary: Pod {{ $labels.owner_namespace }}/{{ $labels.owner_pod }} on {{ $labels.instance }} exceeds its share of {{ $labels.resource }}.
        description: "`kubectl portolan check` shows the amount and the fix, and `kubectl portolan top -A --by pod` the busiest pods."
    # Fires if the session with a federated mesh is stale or denied. See docs/guides/federation.md.
    - alert: PortolanOtherMeshOutdated
      expr: portolan_federation_session_state{state=~"stale|denied"} == 1
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: Changes to {{ $labels.peer }}'s services are not reaching {{ $labels.instance }}.
        description: Calls continue with the last known services. Run `registrar status` for the reason.
    # Fires if a port of a Service with a selector sends its calls to another mesh.
    - alert: PortolanPortFailedOver
      # Every node reports the port, so the rule fires once for the cluster. A Service without a selector always uses its peer.
      expr: max by (destination_namespace, destination_service, port, peer) (portolan_failed_over_ports{has_selector="true"}) == 1
      for: 2m
      labels: {severity: warning}
      annotations:
        summary: Calls to port {{ $labels.port }} of {{ $labels.destination_namespace }}/{{ $labels.destination_service }} go to the peer {{ $labels.peer }}.
        description: "They return when a pod is ready and listens on the port: kubectl -n {{ $labels.destination_namespace }} describe service {{ $labels.destination_service }}"
    # Fires if a node keeps dropping log records or spans. See docs/reference/telemetry.md#lost-records.
    - alert: PortolanTelemetryDropped
      # The rule waits longer than its rate window, so that a restart of the collector does not fire it.
      expr: sum by (instance, signal) (increase(portolan_telemetry_dropped_total[5m])) > 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: "{{ $labels.instance }} keeps dropping {{ $labels.signal }} for the OpenTelemetry collector."
        description: Calls are not affected. Run `registrar status` for the reason.
    # Fires if a namespace has reached a limit on its series in the last hour. See docs/reference/shares.md#metric-series.
    - alert: PortolanCallsNotCounted
      expr: increase(envoy_server_stats_overflow_counter[1h]) > 0 or increase(envoy_server_stats_overflow_histogram[1h]) > 0
      labels: {severity: info}
      annotations:
        summary: Metrics of some calls are missing on {{ $labels.instance }}.
        description: A namespace has reached a limit on its series, as after a port scan or calls to nonexistent hostnames. `kubectl portolan check` names it.
  # A call series appears with its first call, and increase() misses that first value. These rules therefore count the
  # whole value of a series that is newer than their window. They exclude nodes whose Envoy was not scraped under the
  # same target labels before the window, such as after a registrar rollout, because all of their series only look new.
  - name: portolan-calls
    rules:
    # Fires if more than 5% of a port's requests fail. A route's own 404 or 500 counts for its parent. See
    # docs/reference/traffic-metrics.md#failures.
    - alert: PortolanRequestsFail
      # The errors of a port's routes are a share of all its requests, including those that went to other ports. Those
      # requests say nothing about the port's own pods, whose failures therefore have a separate ratio.
      expr: |
        max by (destination_namespace, destination_service, port) (label_replace(clamp_max(sum by (destination_namespace, destination_service, port) (
          portolan_failed_requests_total{failure!~"invalid route|no matching rule", reporter="source", destination_service!=""}
            unless last_over_time(portolan_failed_requests_total{failure!~"invalid route|no matching rule", reporter="source", destination_service!=""}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_failed_requests_total{failure!~"invalid route|no matching rule", reporter="source", destination_service!=""}[5m])
        ) / (sum by (destination_namespace, destination_service, port) (
          portolan_requests_total{reporter="source", destination_service!=""}
            unless last_over_time(portolan_requests_total{reporter="source", destination_service!=""}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_requests_total{reporter="source", destination_service!=""}[5m])
        ) > 0), 1), "of", "pods", "", "")
        or clamp_max(sum by (destination_namespace, destination_service, port) (
          portolan_failed_requests_total{failure=~"invalid route|no matching rule", reporter="source", destination_service!=""}
            unless last_over_time(portolan_failed_requests_total{failure=~"invalid route|no matching rule", reporter="source", destination_service!=""}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_failed_requests_total{failure=~"invalid route|no matching rule", reporter="source", destination_service!=""}[5m])
        ) / (sum by (destination_namespace, destination_service, port) (
          {__name__=~"portolan_(forwarded_)?requests_total", reporter="source", destination_service!=""}
            unless last_over_time({__name__=~"portolan_(forwarded_)?requests_total", reporter="source", destination_service!=""}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase({__name__=~"portolan_(forwarded_)?requests_total", reporter="source", destination_service!=""}[5m])
        ) > 0), 1)) > 0.05
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: "{{ $value | humanizePercentage }} of the requests to port {{ $labels.port }} of {{ $labels.destination_namespace }}/{{ $labels.destination_service }} fail."
        description: The label `failure` of portolan_failed_requests_total shows the type of failure, and `kubectl portolan explain` finds the cause.
    # Fires if more than 5% of a port's raw TCP connections fail.
    - alert: PortolanConnectionsFail
      expr: |
        clamp_max(sum by (destination_namespace, destination_service, port) (
          portolan_failed_connections_total{reporter="source", destination_service!=""}
            unless last_over_time(portolan_failed_connections_total{reporter="source", destination_service!=""}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_failed_connections_total{reporter="source", destination_service!=""}[5m])
        ) / (sum by (destination_namespace, destination_service, port) (
          portolan_connections_total{reporter="source", destination_service!=""}
            unless last_over_time(portolan_connections_total{reporter="source", destination_service!=""}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_connections_total{reporter="source", destination_service!=""}[5m])
        ) > 0), 1) > 0.05
      for: 5m
      labels: {severity: warning}
      annotations:
        summary: "{{ $value | humanizePercentage }} of the connections to port {{ $labels.port }} of {{ $labels.destination_namespace }}/{{ $labels.destination_service }} reach no application."
        description: The label `failure` of portolan_failed_connections_total shows the type of failure, and `kubectl portolan explain` finds the cause.
    # Fires if a port that is declared as HTTP receives TLS or raw TCP.
    - alert: PortolanPortNotHTTP
      # For a Kubernetes Service, only the destination sees this failure, so the rule reads both reporters.
      expr: |
        sum by (destination_namespace, destination_service, port) (
          portolan_failed_requests_total{failure="not http"}
            unless last_over_time(portolan_failed_requests_total{failure="not http"}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_failed_requests_total{failure="not http"}[5m])
          or portolan_failed_connections_total{failure="not http"}
            unless last_over_time(portolan_failed_connections_total{failure="not http"}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_failed_connections_total{failure="not http"}[5m])
        ) > 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: Port {{ $labels.port }} of {{ $labels.destination_namespace }}/{{ $labels.destination_service }} is declared as HTTP, but receives TLS or raw TCP.
        description: If the application expects this traffic, append `=tcp` to the port in the pod's endpoint.aether.io/ports annotation.
    # Fires if the mesh refuses calls. This is the only alert that a rate limit fires.
    - alert: PortolanCallsRefused
      expr: |
        sum by (source_namespace, source_service, reason) (
          portolan_refused_requests_total
            unless last_over_time(portolan_refused_requests_total[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_refused_requests_total[5m])
          or portolan_refused_connections_total
            unless last_over_time(portolan_refused_connections_total[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_refused_connections_total[5m])
        ) > 0
      for: 10m
      labels: {severity: info}
      annotations:
        summary: "The mesh refuses calls from {{ $labels.source_namespace }}/{{ $labels.source_service }}: {{ $labels.reason }}."
        description: The label `dialled` of portolan_refused_requests_total and portolan_refused_connections_total contains the hostnames that it calls.
    # Fires if calls to a Kubernetes Service go to unmeshed endpoints.
    - alert: PortolanCallsInPlaintext
      # A pod that is joining the mesh gets a few plaintext calls, so the rule waits longer than its rate window.
      expr: |
        sum by (destination_namespace, destination_service, port) (
          portolan_requests_total{reporter="source", mtls="false"}
            unless last_over_time(portolan_requests_total{reporter="source", mtls="false"}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_requests_total{reporter="source", mtls="false"}[5m])
          or portolan_connections_total{reporter="source", mtls="false"}
            unless last_over_time(portolan_connections_total{reporter="source", mtls="false"}[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_connections_total{reporter="source", mtls="false"}[5m])
        ) > 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: Some calls to port {{ $labels.port }} of {{ $labels.destination_namespace }}/{{ $labels.destination_service }} are in plaintext.
        description: The Kubernetes Service has endpoints that do not use the mesh. `kubectl portolan check` names the pods and the reason.
    # Fires if an access rule refuses calls.
    - alert: PortolanAccessRefused
      # The rule waits longer than its rate window, so that a single refused call does not fire it.
      expr: |
        sum by (destination_namespace, destination_service, port, via) (
          portolan_access_refused_total
            unless last_over_time(portolan_access_refused_total[5m] offset 5m)
            unless on (instance) (last_over_time(portolan_metrics_missing{process="envoy"}[5m])
              unless min_over_time(portolan_metrics_missing{process="envoy"}[5m] offset 5m) == 0)
          or increase(portolan_access_refused_total[5m])
        ) > 0
      for: 10m
      labels: {severity: warning}
      annotations:
        summary: An access rule keeps refusing {{ $labels.via }} callers of {{ $labels.destination_namespace }}/{{ $labels.destination_service }}.
        description: "This lists the callers and the rule: kubectl portolan access -n {{ $labels.destination_namespace }} {{ $labels.destination_service }}"
