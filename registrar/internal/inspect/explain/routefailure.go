package explain

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// RouteFailure counts the requests of one route that failed in one way. Envoy drops a counter after one to two hours
// without such a request.
type RouteFailure struct {
	// Route is the name of a rule, a gRPC method or a request entry.
	Route   string          `json:"route"`
	Failure outcome.Failure `json:"failure"`
	Count   uint64          `json:"count"`
	// Node has counted the requests.
	Node string `json:"node"`
	// Account is the caller's namespace/ServiceAccount if Node serves the requests, and empty if it is the caller's node.
	Account string `json:"account,omitempty"`
}

// maxFailingRoutes limits the routes in an explanation.
const maxFailingRoutes = 5

// ListRouteFailures returns Facts.RouteFailures. calls are the node's counters by route, and local are its pods.
func ListRouteFailures(f Facts, caller model.Pod, local []model.Pod, calls []traffic.Call) (out []RouteFailure) {
	outbound, _ := f.SelectFlows(caller)
	served := listServedPorts(newCallTarget(f), local)
	for _, c := range calls {
		account := ""
		if c.Inbound && served[traffic.Flow{Service: c.Service, Port: c.Port}] {
			account = cmp.Or(c.Account, c.Caller)
		} else if c.Inbound || c.Port == "" || !outbound.Matches(c.Flow) {
			continue
		}
		for _, failure := range traffic.SortByCount(c.Failures) {
			if f.IsBackend && failure.IsFromRoute() {
				continue // the parent lists it, even if it is its own backend
			}
			out = append(out, RouteFailure{Route: c.Route, Failure: failure, Count: c.Failures[failure], Node: f.Node, Account: account})
		}
	}
	return out
}

// listServedPorts returns the names and ports under which the local pods count the call.
func listServedPorts(t callTarget, local []model.Pod) map[traffic.Flow]bool {
	out := map[traffic.Flow]bool{}
	for _, e := range t.endpoints {
		i := slices.IndexFunc(local, func(p model.Pod) bool { return p.Namespace+"/"+p.Name == e.Pod })
		if i < 0 {
			continue
		}
		name := local[i].Namespace + "/" + local[i].ReportedName()
		if e.byHostname {
			name = local[i].Service.Whole().String()
		}
		out[traffic.Flow{Service: name, Port: strconv.Itoa(int(e.address.Port()))}] = true
	}
	return out
}

// selectServed omits the failures of the requests that a node's own pod has sent.
func selectServed(failures []RouteFailure) []RouteFailure {
	return slices.DeleteFunc(slices.Clone(failures), func(r RouteFailure) bool { return r.Account == "" })
}

// describeFailingRoutes lists the caller's failing routes. It returns false if none was counted.
func (f Facts) describeFailingRoutes() (finding, bool) {
	isRouted := newCallTarget(f).isRouted
	totals, byFailure, nodes := map[string]uint64{}, map[string]map[outcome.Failure]uint64{}, map[string]bool{}
	for _, r := range f.RouteFailures {
		if r.Account != "" && r.Account != FormatAccount(f.Caller.SPIFFE) {
			continue
		}
		if isRouted && !r.Failure.IsFromRoute() {
			continue // each backend lists its own
		}
		if byFailure[r.Route] == nil {
			byFailure[r.Route] = map[outcome.Failure]uint64{}
		}
		totals[r.Route] += r.Count
		byFailure[r.Route][r.Failure] += r.Count
		nodes[r.Node] = true
	}
	s := finding{step: failingRoutesStep, result: warned}.
		setText(Line{Aside: "for this caller in the last two hours, with totals from " + strings.Join(slices.Sorted(maps.Keys(nodes)), ", ")})
	routes := traffic.SortByCount(totals)
	for _, route := range routes[:min(len(routes), maxFailingRoutes)] {
		var counts []string
		for _, failure := range traffic.SortByCount(byFailure[route]) {
			counts = append(counts, fmt.Sprintf("%d failed (%s)", byFailure[route][failure], failure.Describe()))
		}
		s.notes = append(s.notes, record.CleanText(traffic.Flow{Route: route}.FormatRoute(), record.MaxPath)+": "+strings.Join(counts, ", "))
	}
	if rest := len(routes) - maxFailingRoutes; rest > 0 {
		s.notes = append(s.notes, fmt.Sprintf("and %d more: see kubectl portolan top --routes", rest))
	}
	return s, len(routes) > 0
}

// describeRouteErrors mentions the caller's latest requests that the routes sent to no backend. They may differ from the
// explained request, so they do not change its result.
func describeRouteErrors(t callTarget, e Evidence) finding {
	s := finding{step: routeErrorsStep, mention: unlessFails}
	if e.Failed == 0 {
		return finding{}
	}
	s.notes = e.describe().notes
	s = s.setText(e.addSampleTime("requests that reached no backend"))
	s.hint, s.needsNewCall = t.suggestFix(e, e.findMostFrequent())
	return s.warn(fmt.Sprintf("the port's routes failed %d of the latest requests", e.Failed), "")
}

// selectOwnFailures reduces the parent's latest calls to those that the routes sent to no backend, and still would.
func selectOwnFailures(r *Routing, e Evidence) Evidence {
	out := Evidence{Time: e.Time, Failures: map[outcome.Failure]uint64{}}
	for failure, n := range e.Failures {
		if failure.IsFromRoute() && (failure != outcome.NoMatchingRule || !hasFinalRule(r.Scope.Rules)) {
			out.Calls, out.Failed, out.Failures[failure] = out.Calls+n, out.Failed+n, n
		}
	}
	return out
}

// hasFinalRule reports whether one of the rules matches every request.
func hasFinalRule(rules []model.RoutedRule) bool {
	return slices.ContainsFunc(rules, func(r model.RoutedRule) bool {
		m := r.Match
		return m.Path.Type == model.MatchPrefix && m.Path.Value == "/" && m.Method == "" && len(m.Headers)+len(m.Query) == 0
	})
}
