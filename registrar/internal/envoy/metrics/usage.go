package metrics

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// SharedSeries is the resource that Envoy's call statistics draw on.
const SharedSeries model.SharedResource = "series"

// usage counts the series in each of Envoy's tables. Envoy's own overflow counters do not say which table is full.
type usage map[stats.SeriesScope]*tableUsage

type tableUsage struct {
	stats.SeriesCount
	// byCaller counts the series by the caller's namespace, which is empty for callers outside this mesh.
	byCaller map[string]int
}

// add takes one line of Envoy's page.
func (u usage) add(line, trustDomain string) {
	name, rest, ok := strings.Cut(strings.TrimPrefix(line, "envoy_"+stats.Prefix+"_"), "{"+stats.CallTag+`="`)
	if !ok {
		return
	}
	name, isHistogram := strings.CutSuffix(name, "_count") // its other lines have unknown names
	tag, rest := cutValue(rest)
	scope, ok := stats.FindSeriesScope(name, tag, hasServiceTag(rest))
	if !ok || strings.HasPrefix(rest, oldLabel) { // an old Envoy has separate tables
		return
	}
	t := u[scope]
	if t == nil {
		t = &tableUsage{byCaller: map[string]int{}}
		u[scope] = t
	}
	switch {
	case isHistogram:
		t.Histograms++
	case scope.Table == stats.OpenSeries:
		t.Gauges++
	default:
		t.Counters++
	}
	call, _ := stats.ParseCall(tag, trustDomain) // a malformed tag has no caller
	t.byCaller[call.SourceNamespace]++
}

// hasServiceTag takes a series' line after the call's tag.
func hasServiceTag(rest string) bool { return strings.HasPrefix(rest, ","+stats.ServiceTag+"=") }

// FullTable is a table that has no room for a new series.
type FullTable struct {
	stats.SeriesScope
	// Limit is the limit that the table has reached.
	Limit int
	// OnlyHistograms is set if the table still has room for counters.
	OnlyHistograms bool
	// Cause is the namespace whose calls have more than half of the series, or else the owner's namespace.
	Cause string
}

func (u usage) listFull() (full []FullTable) {
	for scope, t := range u {
		f := FullTable{SeriesScope: scope, Cause: scope.Owner.Namespace}
		switch limit := scope.Table.Limit(); {
		case limit.Counters > 0 && t.Counters >= limit.Counters:
			f.Limit = limit.Counters
		case limit.Gauges > 0 && t.Gauges >= limit.Gauges:
			f.Limit = limit.Gauges
		case limit.Histograms > 0 && t.Histograms >= limit.Histograms:
			f.Limit, f.OnlyHistograms = limit.Histograms, true
		default:
			continue
		}
		for namespace, n := range t.byCaller {
			if namespace != "" && 2*n > t.Counters+t.Histograms+t.Gauges {
				f.Cause = namespace
			}
		}
		full = append(full, f)
	}
	slices.SortFunc(full, func(a, b FullTable) int {
		return cmp.Or(cmp.Compare(a.Owner.String(), b.Owner.String()), cmp.Compare(a.Table, b.Table))
	})
	return full
}

// FormatOwner returns the table's service, or the word namespace with its name.
func (f FullTable) FormatOwner() string {
	if f.Owner.Name != "" {
		return f.Owner.String()
	}
	return "namespace " + f.Owner.Namespace
}

// ToExcess reports the table under the namespace that has filled it.
func (f FullTable) ToExcess() model.Excess {
	const spread = "spread the pods over more nodes"
	text := map[stats.SeriesTable]struct{ content, fix string }{
		stats.CallSeries:       {"the calls of", spread},
		stats.OpenSeries:       {"the open connections of", spread},
		stats.RefusedSeries:    {"the refused calls of", "fix the clients that `top` lists as refused"},
		stats.RouteSeries:      {"the routes and gRPC methods of", "make servers return UNIMPLEMENTED for unknown methods, or " + spread},
		stats.DryRunSeries:     {"the dry runs of", "use fewer request entries in dry runs"},
		stats.DeniedSeries:     {"the calls denied by the access rules of", "stop the callers that `access` lists as refused"},
		stats.DeniedPortSeries: {"the ports denied by the access rule of", "stop the port scan, whose caller `access` lists"},
		stats.UnreachedSeries:  {"the calls that reached no application of", "stop the port scan, or start the application"},
	}[f.Table]
	subject, kind := "it has", "series"
	if f.Cause != f.Owner.Namespace {
		subject = "its calls have most of"
	}
	if f.OnlyHistograms {
		kind = "histograms"
	}
	return model.Excess{Namespace: f.Cause, Resource: SharedSeries, Effect: model.ShareDropped, Fix: text.fix, Message: fmt.Sprintf(
		"%s the %d %s for %s %s, so new ones are omitted; %s", subject, f.Limit, kind, text.content, f.FormatOwner(), text.fix)}
}
