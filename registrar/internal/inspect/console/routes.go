package console

import (
	"cmp"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// routeView holds the requests of one rule, gRPC method or request entry to a service's port.
type routeView struct {
	traffic.Stats
	// Numbers is as in portView.
	Numbers     string
	Retries     reading.Retries
	RefusedRate float64
	// Edge is the failing edge whose explanation lists the most recent failed requests. It may be nil.
	Edge *edge
}

// addRoutes adds the requests by route to the services. The edges must be sorted.
func (v *view) addRoutes(m *reading.Mesh) {
	all, fronts := map[traffic.Flow]*routeView{}, m.IndexFronts()
	visitRoutes := func(flow traffic.Flow, visit func(*routeView)) {
		for _, key := range fronts.ListPorts(flow) {
			s := v.byName[key.Service]
			if s == nil || s.byPort[key.Port] == nil {
				continue
			}
			key.Service, key.Route = s.Key, flow.Route
			if all[key] == nil {
				all[key] = &routeView{Flow: key, Numbers: s.byPort[key.Port].Numbers}
			}
			visit(all[key])
		}
	}
	for _, flow := range m.ListRoutes() {
		visitRoutes(flow.Flow, func(r *routeView) {
			r.Add(flow.Stats)
			r.Retries.Add(flow.Retries)
			if flow.Failed() > 0 && r.Edge == nil {
				r.Edge = v.findFailingEdge(edgeKey{Caller: v.nameCaller(flow.Caller), Service: r.Service, Port: r.Port})
			}
		})
	}
	for _, refusal := range m.Routes.Refusals() {
		visitRoutes(refusal.FindFlow(), func(r *routeView) { r.RefusedRate += refusal.PerSecond })
	}
	parents := m.IndexParents()
	for _, r := range slices.SortedFunc(maps.Values(all), compareRoutes) {
		r.Incomplete = r.Incomplete || v.incomplete || len(m.RouteGaps) > 0
		for _, port := range append([]traffic.Flow{r.Flow}, parents[r.Route]...) {
			// A rule can apply to several ports of a parent, which can also be its backend.
			if s := v.services[port.Service]; len(s.Requests) == 0 || s.Requests[len(s.Requests)-1] != r {
				s.Requests = append(s.Requests, r)
			}
		}
	}
}

// IsIdle reports whether the route is known to have no requests.
func (r *routeView) IsIdle() bool { return r.Measured && r.Rate()+r.RefusedRate == 0 }

// IsUnmatched reports whether the requests matched no rule.
func (r *routeView) IsUnmatched() bool { return r.Route == traffic.NoRule }

// addHiddenFailures adds the backends whose failures the retries of a rule keep from its callers.
func (v *view) addHiddenFailures() {
	for _, s := range v.sortedServices {
		for _, r := range slices.SortedFunc(slices.Values(s.Requests), func(a, b *routeView) int { return a.Compare(b.Flow) }) {
			if r.Service == s.Key && r.Retries.HideFailures() {
				hidden := "of " + r.FormatRoute() + " hide " + formatShare(r.Retries.Recovered()) + " of the failures"
				a := v.newPortAttention(s.byPort[r.Port], failing, "retried", "this backend fails, but retries "+hidden)
				a.Figure, a.Unit, a.Action, a.URL = formatShare(r.Retries.Share()), "retried", "Requests", formatServiceURL(s.Key)+"#requests"
				v.addUnlessExplained(a, slices.ContainsFunc(a.port.faults, func(f podFault) bool { return f.Abort > 0 }), "Retries "+hidden)
			}
		}
	}
}

// findFailingEdge falls back to another caller of the port, because the server's node knows only a caller's ServiceAccount.
func (v *view) findFailingEdge(key edgeKey) *edge {
	if e := v.edges[key]; e != nil && e.State() == failing {
		return e
	}
	for _, e := range v.services[key.Service].Callers {
		if e.Port == key.Port && e.State() == failing && e.HasCaller() {
			return e
		}
	}
	return nil
}

// compareRoutes puts the routes with the largest share of failures first.
func compareRoutes(a, b *routeView) int {
	return cmp.Or(cmp.Compare(b.Failed(), a.Failed()), cmp.Compare(b.RefusedRate, a.RefusedRate),
		cmp.Compare(b.Retries.Share(), a.Retries.Share()), a.Compare(b.Flow))
}
