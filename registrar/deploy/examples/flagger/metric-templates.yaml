# Flagger's built-in metrics for Gateway API come from the application. These templates use Portolan's metrics instead.
# Set each address to your Prometheus, and apply the file in the Canary's namespace.
#
# The percentage of requests to the canary Service that did not fail. The callers' nodes count them, so the rate
# includes requests that never reached a pod.
apiVersion: flagger.app/v1beta1
kind: MetricTemplate
metadata: {name: portolan-success-rate}
spec:
  provider: {type: prometheus, address: "http://prometheus.monitoring:9090"}
  # The failure counter has no series before the first failure, hence vector(0).
  query: |
    100 - 100 * (
      sum(rate(portolan_failed_requests_total{reporter="source",
        destination_namespace="{{ namespace }}", destination_service="{{ service }}-canary"}[{{ interval }}]))
      or vector(0)
    ) / sum(rate(portolan_requests_total{reporter="source",
        destination_namespace="{{ namespace }}", destination_service="{{ service }}-canary"}[{{ interval }}]))
---
# The 99th percentile of the duration of requests to the canary Service, in milliseconds.
apiVersion: flagger.app/v1beta1
kind: MetricTemplate
metadata: {name: portolan-latency}
spec:
  provider: {type: prometheus, address: "http://prometheus.monitoring:9090"}
  query: |
    1000 * histogram_quantile(0.99, sum by (le) (rate(portolan_request_duration_seconds_bucket{reporter="source",
      destination_namespace="{{ namespace }}", destination_service="{{ service }}-canary"}[{{ interval }}])))
---
# The success rate for an analysis with "mirror: true". Only the canary's node counts mirrored requests, and it names
# the destination after the pod. The canary's pods must therefore have the Deployment's name, and the primary's pods
# another: select them by the label app.kubernetes.io/name, or by the label app if they lack that label, and give them
# no mesh hostname. The expression also matches that name with a component.
apiVersion: flagger.app/v1beta1
kind: MetricTemplate
metadata: {name: portolan-mirror-success-rate}
spec:
  provider: {type: prometheus, address: "http://prometheus.monitoring:9090"}
  query: |
    100 - 100 * (
      sum(rate(portolan_failed_requests_total{reporter="destination",
        destination_namespace="{{ namespace }}", destination_service=~"{{ target }}(_.+)?"}[{{ interval }}]))
      or vector(0)
    ) / sum(rate(portolan_requests_total{reporter="destination",
        destination_namespace="{{ namespace }}", destination_service=~"{{ target }}(_.+)?"}[{{ interval }}]))
