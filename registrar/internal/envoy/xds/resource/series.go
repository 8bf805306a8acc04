package resource

import (
	"slices"
	"strings"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// buildScope returns the scope for a logger. call is the tag's format string.
func buildScope(table stats.SeriesTable, call string) *typev3.Scope {
	return BuildSeriesScope(table.FindScope(call))
}

// BuildSeriesScope returns a scope's configuration. Envoy shares a scope among loggers only if all its fields are equal.
func BuildSeriesScope(s stats.SeriesScope) *typev3.Scope {
	out := &typev3.Scope{
		Prefix: stats.Prefix, SharingName: string(s.Table) + "|" + strings.TrimSuffix(s.Owner.String(), "/"), EnableEviction: true,
	}
	limit := s.Table.Limit()
	if limit.Counters > 0 {
		out.MaxCounters = wrapUint32(uint32(limit.Counters))
	}
	if limit.Histograms > 0 {
		out.MaxHistograms = wrapUint32(uint32(limit.Histograms))
	}
	if limit.Gauges > 0 {
		out.MaxGauges = wrapUint32(uint32(limit.Gauges))
	}
	return out
}

// SeriesHolderName names the result of SeriesHolder.
const SeriesHolderName = "series"

// SeriesHolder builds a listener that keeps the statistics of namespaces without pods on the node, because Envoy deletes a
// scope with its last logger. The listener has no socket, so its address is only a placeholder.
func SeriesHolder(namespaces []string) *listenerv3.Listener {
	l := &listenerv3.Listener{
		Name: SeriesHolderName, StatPrefix: SeriesHolderName,
		Address: wrapAddress(socketAddress("127.0.0.1", 1)), BindToPort: wrapBool(false),
		FilterChains: []*listenerv3.FilterChain{{}},
	}
	for _, namespace := range slices.Sorted(slices.Values(namespaces)) {
		for _, table := range []stats.SeriesTable{stats.CallSeries, stats.RefusedSeries, stats.RouteSeries, stats.DryRunSeries, stats.DeniedSeries} {
			l.AccessLog = append(l.AccessLog, statsLogger(BuildSeriesScope(stats.SeriesScope{Table: table, Owner: model.ServiceKey{Namespace: namespace}}), &statsv3.Config{}))
		}
	}
	return l
}
