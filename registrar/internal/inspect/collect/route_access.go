package collect

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/routeaccess"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// listRoutedPorts returns the routed ports that lead to this node's pods in a namespace, or in all namespaces if that is empty.
func (s *Sources) listRoutedPorts(namespace string) []routeaccess.Port {
	results := s.Routes.List()
	if len(results) == 0 {
		return nil
	}
	pods := slices.DeleteFunc(slices.Clone(s.Pods.Pods()), func(p model.Pod) bool { return namespace != "" && p.Namespace != namespace })
	finder := newMemberFinder(newRouteJudge(s.Kube.Service, s.Registry.Snapshot()), pods)
	return finder.listMembers(finder.listHTTPPorts(results))
}

// memberFinder finds the local pods behind routed ports.
type memberFinder struct {
	routeJudge
	pods map[netip.Addr]*model.Pod
	// trustDomain is the same for all pods.
	trustDomain string
}

func newMemberFinder(j routeJudge, local []model.Pod) memberFinder {
	f := memberFinder{routeJudge: j, pods: map[netip.Addr]*model.Pod{}}
	for i, p := range local {
		for _, address := range p.Addresses {
			if !p.Access.Unknown {
				f.pods[address], f.trustDomain = &local[i], p.Identity.TrustDomain
			}
		}
	}
	return f
}

// routedPort is an HTTP port that has routes.
type routedPort struct {
	name, namespace string
	// parents has the port itself, or all ports for which routes.OtherPorts stands.
	parents []model.RouteBackend
	scopes  model.PortRoutes
}

func (f memberFinder) listHTTPPorts(results []routes.Result) (out []routedPort) {
	for _, r := range results {
		for _, number := range slices.Sorted(maps.Keys(r.Ports)) {
			if f.isRawTCP(r.Parent, number) {
				continue
			}
			p := routedPort{name: nameRoutedPort(r.Parent, number), namespace: r.Parent.Service.Namespace, scopes: r.Ports[number]}
			for _, parentPort := range f.listParentPorts(r, number) {
				p.parents = append(p.parents, model.RouteBackend{Target: r.Parent, Port: parentPort})
			}
			out = append(out, p)
		}
	}
	return out
}

// listMembers returns the ports that lead to local pods, with these pods.
func (f memberFinder) listMembers(ports []routedPort) (out []routeaccess.Port) {
	for _, routed := range ports {
		p := routeaccess.Port{Parent: routed.name, Namespace: routed.namespace, TrustDomain: f.trustDomain}
		for _, parent := range routed.parents {
			f.addMembers(&p, "", parent)
		}
		hasParent := len(p.Members) > 0
		if rules := f.convertRules(&p, routed.scopes); hasParent {
			p.Rules = rules
		}
		if len(p.Members) > 0 {
			out = append(out, p)
		}
	}
	return out
}

func nameRoutedPort(parent model.RouteTarget, number uint16) string {
	if number == routes.OtherPorts {
		return text.Escape(parent.String())
	}
	return status.NameBackend(model.RouteBackend{Target: parent, Port: number})
}

// listParentPorts returns the ports for which a key of routes.Result.Ports stands.
func (f memberFinder) listParentPorts(r routes.Result, number uint16) (numbers []uint16) {
	if number != routes.OtherPorts {
		return []uint16{number}
	}
	for _, ep := range f.records[r.Parent.Service] {
		for _, p := range ep.Ports {
			if _, isNamed := r.Ports[p.Number]; !isNamed && p.Protocol != port.TCP && !slices.Contains(numbers, p.Number) {
				numbers = append(numbers, p.Number)
			}
		}
	}
	return numbers
}

// convertRules also adds the members of the backends to the port.
func (f memberFinder) convertRules(p *routeaccess.Port, scopes model.PortRoutes) (out []routeaccess.Rule) {
	isOutside := map[string]bool{} // has every backend whose members were added
	convert := func(b model.RouteBackend, isMirror bool) routeaccess.Backend {
		name := status.NameBackend(b)
		if _, ok := isOutside[name]; !ok {
			f.addMembers(p, name, b)
			isOutside[name] = f.hasOutsideEndpoint(b)
		}
		return routeaccess.Backend{Name: name, Namespace: b.Target.Service.Namespace, IsMirror: isMirror, IsIdle: !isMirror && b.Weight == 0, IsOutside: isOutside[name]}
	}
	for _, scope := range scopes {
		for _, r := range scope.Rules {
			m := r.Match
			rule := routeaccess.Rule{Callers: scope.Namespace, Match: m.Path.Type, Path: m.Path.Value, Method: m.Method, IsConditional: len(m.Headers)+len(m.Query) > 0}
			if change := r.Rule.Rewrite; change != nil {
				rule.Rewrite, rule.RewritesPrefix = change.Value, change.IsPrefix
			}
			for _, b := range slices.Concat(r.Rule.Backends, r.Rule.IdleBackends) {
				if b.Problem == "" && r.Rule.Problem == "" {
					rule.Backends = append(rule.Backends, convert(b, false))
				}
			}
			for _, mirror := range slices.Concat(r.Rule.Mirrors, r.Rule.IdleMirrors) {
				b := convert(model.RouteBackend{BackendRef: mirror.BackendRef}, true)
				b.IsIdle = mirror.PerMillion == 0 || r.Rule.Problem != "" || len(r.Rule.Backends) == 0
				rule.Backends = append(rule.Backends, b)
			}
			out = append(out, rule)
		}
	}
	return out
}

func (f memberFinder) addMembers(p *routeaccess.Port, name string, b model.RouteBackend) {
	for _, target := range f.listTargets(b) {
		if pod := f.pods[target.Addr()]; pod != nil {
			p.AddMember(routeaccess.Member{
				Backend: name, Namespace: pod.Namespace, Service: pod.ReportedName(), Port: target.Port(), Entry: pod.Access.Rule.Find(target.Port()),
			})
		}
	}
}

func (f memberFinder) hasOutsideEndpoint(b model.RouteBackend) bool {
	if b.Target.Kind != model.KubeTarget {
		return false
	}
	v, _ := f.lookup(b.Target.Service)
	p, _ := findPort(v, b.Port)
	return slices.ContainsFunc(p.Endpoints, func(e services.EndpointView) bool {
		return e.Ready && e.State == services.Plaintext && e.Identity == ""
	})
}
