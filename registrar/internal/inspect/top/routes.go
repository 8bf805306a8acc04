package top

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// groupRoutes is like groupCalls, for the requests that have a route.
func (m *Monitor) groupRoutes(q Query) groups {
	all, fronts, parents := groups{}, m.mesh.IndexFronts(), m.mesh.IndexParents()
	ensure := func(f traffic.Flow) *group {
		isSelected := func(port traffic.Flow) bool {
			port.Caller = f.Caller
			return q.selects(port)
		}
		if !slices.ContainsFunc(fronts.ListPorts(f), isSelected) && (q.Service == "" || !slices.ContainsFunc(parents[f.Route], isSelected)) {
			return nil
		}
		g := all.ensure(Query{By: q.By, names: q.names}, f)
		g.isInbound = f.Inbound
		return g
	}
	for _, s := range m.mesh.ListRoutes() {
		if g := ensure(s.Flow); g != nil {
			g.addFlow(s.Stats)
			g.retries.Add(s.Retries)
		}
	}
	for _, r := range m.mesh.Routes.Refusals() {
		if g := ensure(r.FindFlow()); g != nil {
			g.addRefusal(r)
		}
	}
	return all
}

// indexBackends returns the calls that the rules of the selected service have sent. The keys have only Caller, Service and Port.
func (m *Monitor) indexBackends(q Query) map[traffic.Flow]bool {
	out, parents := map[traffic.Flow]bool{}, m.mesh.IndexParents()
	for _, s := range m.mesh.ListRoutes() {
		if s.Rate() > 0 && slices.ContainsFunc(parents[s.Route], q.selects) {
			out[traffic.Flow{Caller: s.Caller, Service: s.Service, Port: s.Port}] = true
		}
	}
	return out
}

// addRetries adds the retries of rules to the existing rows of calls.
func (m *Monitor) addRetries(q Query, all groups) {
	for _, s := range m.mesh.ListRoutes() {
		if s.Route = ""; s.Retries.HasRequests() {
			if g := all.ensure(q, s.Flow); g != nil {
				g.retries.Add(s.Retries)
			}
		}
	}
}

// fillRetries completes a row. A row without a route gets no numbers, because only the retries of rules are counted.
func (g *group) fillRetries(row *Row) {
	row.HiddenFailures = g.retries.HideFailures()
	switch {
	case row.Route == traffic.NoRule: // its latency is not counted
		row.P50, row.P95, row.P99 = Number{}, Number{}, Number{}
	case row.Route == "":
	case g.retries.IsUnknown():
		row.Retried, row.Recovered = Number{state: stateUnknown}, Number{state: stateUnknown}
	case g.retries.Share() > 0:
		row.Retried, row.Recovered = newNumber(100*g.retries.Share()), newNumber(100*g.retries.Recovered())
	case g.retries.HasRequests():
		row.Retried = newNumber(0)
	}
}

// formatService adds the namespace of a parent's backend if the table would imply another one.
func (r Report) formatService(row Row) string {
	if r.query.Service != "" && r.query.Namespace != "" && row.Namespace != "" && row.Namespace != r.query.Namespace {
		return row.Namespace + "/" + row.Service
	}
	return row.Service
}

func (r Row) formatRoute() string {
	return traffic.Flow{Service: r.Namespace + "/" + r.Service, Route: r.Route}.FormatRoute()
}

// listRouteNotes returns what the numbers of a row do not say about its routes.
func (r Row) listRouteNotes() []string {
	switch {
	case r.Route == traffic.NoRule:
		return []string{"add a final rule without matches"}
	case r.HiddenFailures && r.Route == "":
		return []string{"retries hide failures (see --routes)"}
	case r.HiddenFailures:
		return []string{"retries hide failures of " + r.Service}
	}
	return nil
}
