package daemon

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// shareSources holds a function for each component that accounts for a shared resource. A component adds its function
// while the daemon is created. The function must be fast and safe for concurrent use, because each scrape calls it.
type shareSources []func() []model.Excess

// listExcesses returns the current excesses of all resources, in a stable order.
func (s *shareSources) listExcesses() (all []model.Excess) {
	for _, list := range *s {
		all = append(all, list()...)
	}
	slices.SortFunc(all, model.Excess.Compare)
	return slices.Compact(all)
}

// excessCollector exports a series for each namespace, resource and effect that has an excess.
type excessCollector struct {
	desc *prometheus.Desc
	list func() []model.Excess
}

func newExcessCollector(list func() []model.Excess) excessCollector {
	const help = "1 while a namespace exceeds its share of a resource. The effect is refused, dropped or warned."
	// Prometheus adds its own label namespace, which names the registrar's namespace.
	return excessCollector{prometheus.NewDesc("portolan_share_exceeded", help, []string{"owner_namespace", "resource", "effect"}, nil), list}
}

// Describe implements prometheus.Collector.
func (c excessCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }

// Collect implements prometheus.Collector.
func (c excessCollector) Collect(out chan<- prometheus.Metric) {
	seen := map[model.Excess]bool{}
	for _, e := range c.list() {
		if e.Message = ""; !seen[e] {
			seen[e] = true
			out <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, 1, e.Namespace, string(e.Resource), string(e.Effect))
		}
	}
}
