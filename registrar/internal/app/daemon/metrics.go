package daemon

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"
)

// registerGauges registers the gauges that no component registers itself.
func (d *daemon) registerGauges() error {
	for _, c := range append(append(d.buildServiceMetrics(), d.routes.buildMetrics()...),
		newGauge("portolan_registry_endpoints", "Endpoints in the registry.", func() float64 { return float64(d.backend.Stats().Records) }),
		newGauge("portolan_registry_unsaved", "Registry changes not yet written to disk.", func() float64 { return float64(d.backend.Stats().Unsaved) }),
		newGauge("portolan_registry_failed_writes", "Failed registry writes since startup.", func() float64 { return float64(d.backend.Stats().FailedWrites) }),
		newGauge("portolan_services", "Known services.", func() float64 { return float64(d.publisher.Count()) }),
		newGauge("portolan_unknown_names", "Cached hostnames and ports that clients requested but no pod serves.", func() float64 { return float64(d.publisher.Asked()) }),
		newGauge("portolan_subsets", "Subsets of a port's pods that requests have selected.", func() float64 { return float64(d.publisher.Subsets().Count) }),
		newGauge("portolan_contested_addresses", "IP addresses claimed by pods on more than one node. Only one of the pods gets the address.", func() float64 { return float64(d.publisher.Contested()) }),
		newGauge("portolan_unreachable_pod_ips", "Pairs of a pod on this node and a pod IP, a pod's port or a service's port that does not respond to it.", func() float64 { return float64(len(d.refusals.list())) }),
		newGauge("portolan_free_addresses", "VIPs available for new services with mesh hostnames.", func() float64 { return float64(d.publisher.FreeAddresses()) }),
		newGauge("portolan_ready", "1 while pods can join the mesh on this node.", func() float64 { return boolToFloat(d.checkReadiness().Describe() == "") }),
		newFindingCollector(d.usage.ListFindings),
		d.outside,
		d.buildMeshInfo(),
		newExcessCollector(d.shares.listExcesses),
	) {
		if err := d.metrics.Register(c); err != nil {
			return err
		}
	}
	return nil
}

// buildMeshInfo returns the metric from which dashboards learn which hostnames belong to a service.
func (d *daemon) buildMeshInfo() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name: "portolan_mesh_info", Help: "Always 1. The labels hold the meshDomain and flatNamespaces settings, from which the dashboards derive hostnames.",
		ConstLabels: prometheus.Labels{"domain": d.cfg.Mesh.Domain, "flat_namespaces": strings.Join(d.cfg.Mesh.FlatNamespaces, ",")},
	}, func() float64 { return 1 })
}

func newGauge(name, help string, value func() float64) prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: name, Help: help}, value)
}

func boolToFloat(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
