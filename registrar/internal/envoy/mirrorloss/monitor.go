// Package mirrorloss reports the copies of requests that Envoy has not sent to their mirrors.
package mirrorloss

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// Resource names the share of mirrored requests in progress.
const Resource model.SharedResource = "mirrors"

const (
	// readInterval is the time between readings, each of which takes time on Envoy's main thread.
	readInterval = 10 * time.Second
	// excessTimeout is how long an excess is reported after the last dropped copy. A mirror that hangs drops copies in
	// bursts, because the share is free again whenever its copies time out.
	excessTimeout = 30 * time.Second
)

// Config holds the parameters of New.
type Config struct {
	// ReadCounters returns Envoy's counters whose names match a regular expression.
	ReadCounters func(ctx context.Context, filter string) (map[string]int, error)
	// ListNamespaces returns the namespaces whose routes send copies.
	ListNamespaces func() []string
	// ListRoutes returns those routes. Envoy does not count lost copies by route.
	ListRoutes func(namespace string) []model.RouteKey
	Log        *slog.Logger
}

// Monitor follows Envoy's counters of lost copies. It is safe for concurrent use.
type Monitor struct {
	cfg  Config
	desc *prometheus.Desc

	mu         sync.Mutex // guards the rest
	namespaces []string
	lost       map[string]stats.LostCopies
	// drops holds the latest increase of each namespace's OverShare.
	drops map[string]drop
}

type drop struct {
	count int
	at    time.Time
}

// New returns a Monitor that reports nothing until it runs.
func New(cfg Config) *Monitor {
	const help = "Copies of requests that a namespace's routes did not send to their mirrors. The reason is share or too_large."
	return &Monitor{cfg: cfg, drops: map[string]drop{}, desc: prometheus.NewDesc("portolan_mirror_dropped_total", help, []string{"owner_namespace", "reason"}, nil)}
}

// Run reads the counters until ctx is canceled.
func (m *Monitor) Run(ctx context.Context) {
	// Copies that were dropped before this process started are no current excess. An Envoy that does not run yet has none.
	if counters, err := m.cfg.ReadCounters(ctx, stats.LostCopyCounters); err == nil {
		m.mu.Lock()
		m.lost = stats.ParseLostCopies(counters)
		m.mu.Unlock()
	}
	for failed := false; sleep.For(ctx, readInterval); {
		err := m.update(ctx)
		if err != nil && !failed && ctx.Err() == nil {
			m.cfg.Log.Warn("cannot read the counters of dropped copies", "error", err)
		}
		failed = err != nil
	}
}

func (m *Monitor) update(ctx context.Context) error {
	namespaces := m.cfg.ListNamespaces()
	m.mu.Lock()
	m.namespaces = namespaces
	maps.DeleteFunc(m.drops, func(_ string, d drop) bool { return time.Since(d.at) >= excessTimeout })
	m.mu.Unlock()
	if len(namespaces) == 0 {
		return nil
	}
	counters, err := m.cfg.ReadCounters(ctx, stats.LostCopyCounters)
	if err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	former := m.lost
	m.lost = stats.ParseLostCopies(counters)
	for namespace, lost := range m.lost {
		count := lost.OverShare - former[namespace].OverShare
		if count < 0 { // a new Envoy counts from zero
			count = lost.OverShare
		}
		if count > 0 {
			m.drops[namespace] = drop{count, time.Now()}
		}
	}
	return nil
}

// ListExcesses returns the namespaces that have recently dropped copies because their share was full.
func (m *Monitor) ListExcesses() (out []model.Excess) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, namespace := range m.namespaces {
		if d, ok := m.drops[namespace]; ok {
			out = append(out, model.Excess{
				Namespace: namespace, Resource: Resource, Effect: model.ShareDropped, Message: fmt.Sprintf(
					"its routes dropped %d copies of requests, because %d were already in progress", d.count, resource.MirrorShare(len(m.namespaces))),
			}.WithFix("repair the slow mirror of "+nameRoutes(m.cfg.ListRoutes(namespace))+", or lower requestMirror.percent"))
		}
	}
	return out
}

// nameRoutes lists the first few routes as alternatives.
func nameRoutes(routes []model.RouteKey) string {
	const maxNames = 3
	var names []string
	for _, key := range routes[:min(len(routes), maxNames)] {
		names = append(names, string(key.Kind)+" "+key.Name)
	}
	switch {
	case len(routes) == 0: // the last one has just been deleted
		return "a route"
	case len(routes) > maxNames:
		names = append(names, "another route")
	}
	return strings.Join(names, " or ")
}

// Describe implements prometheus.Collector.
func (m *Monitor) Describe(out chan<- *prometheus.Desc) { out <- m.desc }

// Collect implements prometheus.Collector.
func (m *Monitor) Collect(out chan<- prometheus.Metric) {
	m.mu.Lock()
	namespaces, lost := m.namespaces, m.lost // both are replaced, never modified
	m.mu.Unlock()
	for _, namespace := range namespaces {
		out <- prometheus.MustNewConstMetric(m.desc, prometheus.CounterValue, float64(lost[namespace].OverShare), namespace, "share")
		out <- prometheus.MustNewConstMetric(m.desc, prometheus.CounterValue, float64(lost[namespace].TooLarge), namespace, "too_large")
	}
}
