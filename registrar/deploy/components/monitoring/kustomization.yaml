# Alerts for the Prometheus Operator and dashboards for Grafana. In an overlay:
#
#   components: [portolan/registrar/deploy/components/pod-monitor, portolan/registrar/deploy/components/monitoring]
#
# The dashboards are in a ConfigMap with the label that Grafana's Helm chart looks for. By default, the
# chart does not search this namespace, so pass it grafana-values.yaml. If your Prometheus selects
# rules by a label, add it to the PrometheusRule in the overlay. See docs/reference/alerts.md.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources:
- alerts.yaml
configMapGenerator:
- name: portolan-dashboards
  namespace: portolan-system
  options:
    disableNameSuffixHash: true
    labels: {grafana_dashboard: "1", app.kubernetes.io/part-of: portolan}
  files:
  - portolan-services.json=services.json
  - portolan-service.json=service.json
  - portolan-mesh.json=mesh.json
