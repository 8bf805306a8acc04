package daemon

import (
	"strconv"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
)

// failoverCollector has a series for each port of a Kubernetes Service that has a failover.
type failoverCollector struct {
	desc *prometheus.Desc
	list func() []services.View
}

func newFailoverCollector(list func() []services.View) failoverCollector {
	return failoverCollector{list: list, desc: prometheus.NewDesc("portolan_failed_over_ports",
		"1 while this node sends the calls to a Service's port to another mesh, and 0 while the port's failover is unused.",
		[]string{"destination_namespace", "destination_service", "port", "peer", "has_selector"}, nil)}
}

// Describe implements prometheus.Collector.
func (c failoverCollector) Describe(ch chan<- *prometheus.Desc) { ch <- c.desc }

// Collect implements prometheus.Collector.
func (c failoverCollector) Collect(ch chan<- prometheus.Metric) {
	for _, s := range c.list() {
		for _, p := range s.Ports {
			if f := p.Failover; f != nil {
				ch <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, boolToFloat(f.Active),
					s.Key.Namespace, s.Key.Name, strconv.Itoa(int(p.Number)), f.Peer, strconv.FormatBool(s.HasSelector))
			}
		}
	}
}
