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

// conditionCollector exports the value 1 for each distinct list of label values.
type conditionCollector struct {
	desc *prometheus.Desc
	list func() [][3]string
}

// newExcessCollector returns a collector with a series for each namespace, resource and effect that has an excess.
func newExcessCollector(list func() []model.Excess) conditionCollector {
	const help = "1 while a namespace exceeds its share of a resource. The effect is refused, dropped or warned."
	// Prometheus adds its own label namespace, which names the registrar's namespace.
	desc := prometheus.NewDesc("portolan_share_exceeded", help, []string{"owner_namespace", "resource", "effect"}, nil)
	return conditionCollector{desc, func() (series [][3]string) {
		for _, e := range list() {
			series = append(series, [3]string{e.Namespace, string(e.Resource), string(e.Effect)})
		}
		return series
	}}
}

// Describe implements prometheus.Collector.
func (c conditionCollector) Describe(out chan<- *prometheus.Desc) { out <- c.desc }

// Collect implements prometheus.Collector.
func (c conditionCollector) Collect(out chan<- prometheus.Metric) {
	seen := map[[3]string]bool{}
	for _, labels := range c.list() {
		if !seen[labels] {
			seen[labels] = true
			out <- prometheus.MustNewConstMetric(c.desc, prometheus.GaugeValue, 1, labels[:]...)
		}
	}
}
