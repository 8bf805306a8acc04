package collect

import (
	"cmp"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// listAccess describes the access rules and the settings of the local pods behind the routed ports.
func (j routeJudge) listAccess(results []routes.Result, local []model.Pod, now time.Time) (out []check.RouteAccess) {
	rules := map[netip.Addr]access.Rule{}
	for _, p := range local {
		for _, address := range p.Addresses {
			if !p.Access.Unknown {
				rules[address] = p.Access.Rule
			}
		}
	}
	for _, r := range results {
		for number, scopes := range r.Ports {
			parent := model.RouteBackend{Target: r.Parent, Port: number}
			backends := listCanaryBackends(scopes)
			if len(backends) == 0 {
				continue
			}
			name := nameRoutedPort(r.Parent, number)
			for i, b := range append(backends, parent) {
				for _, target := range j.listTargets(b) {
					if rule, ok := rules[target.Addr()]; ok {
						out = append(out, check.DescribeRouteAccess(name, status.NameBackend(b), i < len(backends), rule.Find(target.Port()))...)
					}
				}
			}
		}
	}
	slices.SortFunc(out, func(a, b check.RouteAccess) int {
		return cmp.Or(cmp.Compare(a.Parent, b.Parent), cmp.Compare(a.Restricted, b.Restricted), cmp.Compare(a.OpenBackend, b.OpenBackend))
	})
	out = slices.Compact(out)
	finder := newMemberFinder(j, local)
	ports := finder.listHTTPPorts(results)
	for _, p := range finder.listMembers(ports) {
		out = append(out, check.RouteAccess{Parent: p.Parent, Port: &p})
	}
	return append(out, finder.listPodSettings(ports, now)...)
}

// listCanaryBackends returns the backends that can get any path of a port. It omits the routes that match or rewrite paths
// or methods, because their backends can be different applications.
func listCanaryBackends(scopes model.PortRoutes) (backends []model.RouteBackend) {
	dependsOnPath := func(r model.RoutedRule) bool {
		return r.Match.Path.Type != model.MatchPrefix || r.Match.Path.Value != "/" || r.Match.Method != "" || r.Rule.Rewrite != nil
	}
	for _, scope := range scopes {
		if slices.ContainsFunc(scope.Rules, dependsOnPath) {
			continue
		}
		for _, r := range scope.Rules {
			backends = append(backends, listServingBackends(r)...)
		}
	}
	return backends
}

// listTargets returns the addresses and ports of a backend's pods.
func (j routeJudge) listTargets(b model.RouteBackend) (targets []netip.AddrPort) {
	if b.Target.Kind == model.KubeTarget {
		v, _ := j.lookup(b.Target.Service)
		p, _ := findPort(v, b.Port)
		for _, e := range p.Endpoints {
			targets = append(targets, e.Target)
		}
		return targets
	}
	for _, ep := range j.records[b.Target.Service] {
		if matchesSelector(ep, b.Selector) && hasPort(ep, b.Port) {
			targets = append(targets, netip.AddrPortFrom(ep.Addresses[0], b.Port))
		}
	}
	return targets
}
