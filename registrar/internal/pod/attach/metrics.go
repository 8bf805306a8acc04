package attach

import (
	"fmt"

	"github.com/prometheus/client_golang/prometheus"
)

// The outcomes of an ADD, the label of portolan_attach_adds_total.
const (
	outcomeMeshed   = "meshed"
	outcomeUnmeshed = "unmeshed"
	outcomeRefused  = "refused"
	outcomeNotReady = "not_ready"
	outcomeFailed   = "failed"
)

// metrics are node-wide counters and gauges. None has a per-pod label.
type metrics struct {
	adds      *prometheus.CounterVec
	proof     prometheus.Histogram
	detached  prometheus.Counter
	unknown   prometheus.Counter
	recovered prometheus.Counter
}

func (x *metrics) register(reg prometheus.Registerer, m *Manager) error {
	x.adds = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "portolan_attach_adds_total", Help: "CNI ADD calls, by outcome: meshed, unmeshed, refused (invalid annotation or argument), not_ready (retryable) or failed.",
	}, []string{"outcome"})
	// Prometheus sees the first increase only if the series already exists.
	for _, outcome := range []string{outcomeMeshed, outcomeUnmeshed, outcomeRefused, outcomeNotReady, outcomeFailed} {
		x.adds.WithLabelValues(outcome)
	}
	x.proof = prometheus.NewHistogram(prometheus.HistogramOpts{
		Name: "portolan_attach_proof_seconds", Help: "Time from the decision to add a pod until Envoy is confirmed to be listening in it, and its certificates and DNS are ready.",
		Buckets: prometheus.ExponentialBuckets(0.002, 2, 12),
	})
	x.detached = prometheus.NewCounter(prometheus.CounterOpts{Name: "portolan_attach_detached_total", Help: "Attachments removed by CNI DEL, CNI GC, a spooled DEL or a sweep."})
	x.unknown = prometheus.NewCounter(prometheus.CounterOpts{Name: "portolan_attach_unknown_annotations_total", Help: "Unrecognized annotation keys with one of the mesh's prefixes."})
	x.recovered = prometheus.NewCounter(prometheus.CounterOpts{Name: "portolan_attach_recovered_total", Help: "Running pods adopted without an ADD, because their record was lost or they started unmeshed."})
	if reg == nil {
		return nil
	}
	attached := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "portolan_attach_attachments", Help: "Pods attached to the mesh on this node."}, func() float64 {
		m.table.mu.Lock()
		defer m.table.mu.Unlock()
		return float64(len(m.table.pods))
	})
	missed := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "portolan_attach_missed", Help: "Running pods that should be in the mesh but are not."}, func() float64 {
		return float64(m.missed.count())
	})
	access := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "portolan_access_rule_problems", Help: "Pods whose access rule is invalid or not enforced."}, func() float64 {
		return float64(m.problems.CountAccessProblems())
	})
	withSets := prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "portolan_attach_without_port_map", Help: "Pods that hold all tcp ports in their own rules, because they cannot use the port map."}, func() float64 {
		return float64(m.captures.countPodsWithSets())
	})
	for _, c := range []prometheus.Collector{x.adds, x.proof, x.detached, x.unknown, x.recovered, attached, missed, access, withSets} {
		if err := reg.Register(c); err != nil {
			return fmt.Errorf("register attach metrics: %w", err)
		}
	}
	return nil
}

// classifyOutcome returns the label of an ADD's result.
func classifyOutcome(meshed bool, err error) string {
	switch {
	case err == nil && meshed:
		return outcomeMeshed
	case err == nil:
		return outcomeUnmeshed
	}
	switch KindOf(err) {
	case BadInput:
		return outcomeRefused
	case NotReady:
		return outcomeNotReady
	case NotFound, Internal:
	}
	return outcomeFailed
}
