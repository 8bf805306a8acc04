package resource

import (
	"slices"
	"strings"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	statsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/access_loggers/stats/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// SeriesTable is a group of call statistics with its own limits, so that the groups cannot crowd each other out.
type SeriesTable string

// Each namespace with pods on the node has these tables.
const (
	CallSeries SeriesTable = "calls"
	// OpenSeries has the gauges of open connections. Envoy evicts only those that are zero.
	OpenSeries SeriesTable = "open"
	// RefusedSeries has the names that the namespace's applications dialed in vain, and can invent.
	RefusedSeries SeriesTable = "refused"
	RouteSeries   SeriesTable = "routes"
	DryRunSeries  SeriesTable = "dry_run"
	// DeniedSeries has the calls to declared ports that an access rule denied, and ServiceRefusals.
	DeniedSeries SeriesTable = "denied"
)

// Each service with pods on the node has these tables, because callers from any namespace can invent their ports. Envoy
// cannot select a table by caller.
const (
	// DeniedPortSeries has the calls to ServiceListeners that an access rule denied.
	DeniedPortSeries SeriesTable = "denied_any_port"
	// UnreachedSeries has the inbound calls that reached no application, including failed TLS handshakes.
	UnreachedSeries SeriesTable = "unreached"
)

// SeriesCount is a number of statistics of each type.
type SeriesCount struct{ Counters, Histograms, Gauges int }

// Limit returns the size of one owner's table. Envoy counts the statistics that it drops in server.stats_overflow.
func (t SeriesTable) Limit() SeriesCount {
	switch t {
	case CallSeries:
		return SeriesCount{Counters: 20_000, Histograms: 4_000}
	case OpenSeries:
		return SeriesCount{Gauges: 4_000}
	case RefusedSeries:
		return SeriesCount{Counters: 1_000}
	case RouteSeries:
		return SeriesCount{Counters: 4_000, Histograms: 1_000}
	case DryRunSeries:
		return SeriesCount{Counters: 4_000}
	case DeniedSeries:
		return SeriesCount{Counters: 2_000}
	case DeniedPortSeries, UnreachedSeries: // small, because one scanner can fill them for every pod of the node
		return SeriesCount{Counters: 256}
	}
	return SeriesCount{}
}

// SeriesScope is the table of one owner.
type SeriesScope struct {
	Table SeriesTable
	// Owner has a name only for the tables of services.
	Owner model.ServiceKey
}

// FindSeriesScope returns the scope that holds a statistic. name is without CallStatistics, call is the value of CallTag,
// and hasServiceTag says whether the statistic has ServiceTag. It returns false for an unknown name.
func FindSeriesScope(name, call string, hasServiceTag bool) (SeriesScope, bool) {
	var table SeriesTable
	switch name {
	case "requests", "request_bytes", "response_bytes", "failed_requests", "request_duration", ForwardedRequests, LimitedRequests, StoppedInTCP,
		"connections", "connection_received_bytes", "connection_sent_bytes", "connection_duration":
		table = CallSeries
	case "open_connections":
		table = OpenSeries
	case "refused_requests", "refused_connections", UnroutedRequests:
		table = selectRefusalTable(call)
	case RouteRequests, RouteRetried, RouteDuration:
		table = RouteSeries
	case DryRunRequests:
		table = DryRunSeries
	case "access_refused", ServiceRefusals:
		if table = DeniedSeries; hasServiceTag {
			table = DeniedPortSeries
		}
	default:
		return SeriesScope{}, false
	}
	return table.findScope(call), true
}

func selectRefusalTable(call string) SeriesTable {
	if strings.HasPrefix(call, atSource+"|") {
		return RefusedSeries
	}
	return UnreachedSeries
}

// findScope returns the scope of the local pod that a call tag names. The tag's format string names the pod in the same
// way. The caller at the destination is skipped from the end, because its certificate can contain anything.
func (t SeriesTable) findScope(call string) SeriesScope {
	local, isSource := strings.CutPrefix(call, atSource+"|")
	if !isSource {
		_, local = cutLast(call, "://")
	}
	if end := strings.IndexAny(local, "|:"); end >= 0 {
		local = local[:end]
	}
	s := SeriesScope{Table: t}
	s.Owner.Namespace, s.Owner.Name = parseService(local)
	if t != DeniedPortSeries && t != UnreachedSeries {
		s.Owner.Name = ""
	}
	return s
}

// buildScope returns the scope for a logger. call is the tag's format string.
func (t SeriesTable) buildScope(call string) *typev3.Scope { return t.findScope(call).Build() }

// Build returns the scope's configuration. Envoy shares a scope among loggers only if all its fields are equal.
func (s SeriesScope) Build() *typev3.Scope {
	out := &typev3.Scope{
		Prefix: CallStatistics, SharingName: string(s.Table) + "|" + strings.TrimSuffix(s.Owner.String(), "/"), EnableEviction: true,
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
		for _, table := range []SeriesTable{CallSeries, RefusedSeries, RouteSeries, DryRunSeries, DeniedSeries} {
			l.AccessLog = append(l.AccessLog, statsLogger(SeriesScope{table, model.ServiceKey{Namespace: namespace}}.Build(), &statsv3.Config{}))
		}
	}
	return l
}
