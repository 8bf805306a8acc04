package stats

import (
	"strings"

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

// FindSeriesScope returns the scope that holds a statistic. name is without Prefix, call is the value of CallTag,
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
		table = SelectRefusalTable(call)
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
	return table.FindScope(call), true
}

// SelectRefusalTable returns the table for the refusals of a call tag, or of its format string.
func SelectRefusalTable(call string) SeriesTable {
	if strings.HasPrefix(call, AtSource+"|") {
		return RefusedSeries
	}
	return UnreachedSeries
}

// FindScope returns the scope of the local pod that a call tag names. The tag's format string names the pod in the same
// way. The caller at the destination is skipped from the end, because its certificate can contain anything.
func (t SeriesTable) FindScope(call string) SeriesScope {
	local, isSource := strings.CutPrefix(call, AtSource+"|")
	if !isSource {
		_, local, _ = strings.CutLast(call, "://")
	}
	if end := strings.IndexAny(local, "|:"); end >= 0 {
		local = local[:end]
	}
	s := SeriesScope{Table: t}
	s.Owner.Namespace, s.Owner.Name = ParseService(local)
	if t != DeniedPortSeries && t != UnreachedSeries {
		s.Owner.Name = ""
	}
	return s
}
