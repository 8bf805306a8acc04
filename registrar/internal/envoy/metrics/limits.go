package metrics

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

// Filters for the call statistics. Histograms are most of Envoy's work, so they are read only when they matter.
const (
	allCallStatistics = "^" + stats.Prefix + `\.`
	withoutHistograms = allCallStatistics + `\w*(s|_refused)\.`
)

// Limits says which calls Envoy has not counted, because it had too many series.
type Limits struct {
	// Overflowed is set if Envoy has dropped any counter since it started.
	Overflowed bool
	// Full has the tables that now have no room for a new series, sorted by owner.
	Full []FullTable
}

// ReadLimits returns the limits that Envoy has reached.
func (h *Handler) ReadLimits(ctx context.Context) (limits Limits, err error) {
	filter := ""
	// Envoy lists these counters only in the Prometheus format.
	err = h.visitSeries(ctx, `^server\.stats_overflow\.`, func(line string) {
		switch {
		case strings.HasSuffix(line, " 0"):
		case strings.Contains(line, "_histogram"):
			filter = allCallStatistics
		default:
			limits.Overflowed = limits.Overflowed || strings.Contains(line, "_counter")
			filter = cmp.Or(filter, withoutHistograms)
		}
	})
	if err != nil || filter == "" {
		return limits, err
	}
	used, err := h.readUsage(ctx, filter)
	limits.Full = used.listFull()
	return limits, err
}

// ListNamespaces returns the namespaces that own counters, sorted.
func (h *Handler) ListNamespaces(ctx context.Context) ([]string, error) {
	used, err := h.readUsage(ctx, withoutHistograms)
	namespaces := map[string]bool{}
	for scope := range used {
		namespaces[scope.Owner.Namespace] = true
	}
	return slices.Sorted(maps.Keys(namespaces)), err
}

func (h *Handler) readUsage(ctx context.Context, filter string) (usage, error) {
	used := usage{}
	err := h.visitSeries(ctx, filter, func(line string) { used.add(line, h.cfg.TrustDomain) })
	return used, err
}

// visitSeries calls visit with the line of each of Envoy's series whose name matches the filter.
func (h *Handler) visitSeries(ctx context.Context, filter string, visit func(line string)) error {
	ctx, cancel := context.WithTimeout(ctx, readTimeout)
	defer cancel()
	body, err := h.cfg.FindEnvoy().OpenPrometheus(ctx, filter)
	if err != nil {
		return err
	}
	defer func() { _ = body.Close() }()
	return visitLines(body, func(line string) {
		if strings.HasPrefix(line, "envoy_") {
			visit(line)
		}
	})
}
