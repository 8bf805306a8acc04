package routes

import (
	"cmp"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// LookupFunc returns what a Kubernetes Service declares. It is not called for the parents of kind model.MeshTarget.
type LookupFunc func(model.ServiceKey) services.Spec

// attachment is a parentRef of a route.
type attachment struct {
	route *model.Route
	ref   model.RouteParent
	// rules are the route's rules with resolved references.
	rules []model.RouteRule
	// ports are the ports to which the route applies. They are empty unless it is accepted.
	ports  []uint16
	status Status
	// warning ends the message of the condition Accepted, as long as that is true.
	warning string
}

func (a *attachment) claimKey() claimKey {
	return claimKey{route: a.route.Key, isForeign: a.ref.Target.Service.Namespace != a.route.Key.Namespace}
}

func (a *attachment) namesPort() bool { return a.ref.Port != 0 || a.ref.Section != "" }

func (a *attachment) refuse(c Condition) { a.ports, a.status.Accepted, a.warning = nil, c, "" }

// Compile returns the rules and conditions of a parent's routes. The shares are as of the last TakeChanged.
func (s *Set) Compile(target model.RouteTarget, lookup LookupFunc) Result {
	p, attached := s.attachRoutes(target, lookup)
	// The ports are settled by now, so a refusal cannot take a port from another namespace's route.
	s.pools[target.Kind].applyOverruns(attached)
	out := Result{Parent: target, Claimed: p.listClaimed(attached), Unlabeled: target.Kind == model.KubeTarget && !p.spec.Labeled}
	resolveConflicts(attached)
	out.Ports = mergeRules(target.Service.Namespace, attached)
	for _, a := range attached {
		if a.status.Accepted.Message += a.warning; a.status.Accepted.IsTrue() && p.isHeadless() {
			a.status.Accepted.Message += dialedPodNote
		}
		a.status.MissingBackends = a.describeMissingBackends(out.Unlabeled && p.spec.Unusable == "")
		out.Statuses = append(out.Statuses, a.status)
	}
	return out
}

// attachRoutes decides to which ports a parent's routes apply, regardless of shares and conflicts.
func (s *Set) attachRoutes(target model.RouteTarget, lookup LookupFunc) (parent, []*attachment) {
	p := parent{RouteTarget: target}
	if target.Kind == model.KubeTarget {
		p.spec = lookup(target.Service)
	}
	attached := s.listAttachments(target, lookup)
	for _, a := range attached {
		p.attach(a)
	}
	s.budgets.refuseExcess(attached)
	p.attachToUndeclared(attached)
	applyLimits(attached)
	return p, attached
}

// listAttachments returns the parentRefs that name the target, in the order of their routes' precedence.
func (s *Set) listAttachments(target model.RouteTarget, lookup LookupFunc) (out []*attachment) {
	for _, r := range slices.SortedFunc(maps.Values(s.byParent[target]), compareAge) {
		rules, resolved := (&resolver{set: s, lookup: lookup, route: r.Key, parent: target}).resolveRules(r.Rules)
		for _, ref := range r.Parents {
			if ref.Target == target {
				status := Status{Route: r.Key, Generation: r.Generation, Parent: ref.Index, ResolvedRefs: resolved}
				out = append(out, &attachment{route: r, ref: ref, rules: rules, status: status})
			}
		}
	}
	return out
}

// compareAge orders the oldest route first.
func compareAge(a, b *model.Route) int {
	return cmp.Or(a.Created.Compare(b.Created), a.Key.Compare(b.Key))
}

// scopeKey identifies the routes that one namespace attaches to one port.
type scopeKey struct {
	port      uint16
	namespace string
}

// resolveConflicts takes the ports that have a GRPCRoute from the HTTPRoutes of the same namespace.
func resolveConflicts(attached []*attachment) {
	winners := map[scopeKey]model.RouteKey{}
	for _, a := range slices.Backward(attached) {
		for _, number := range a.ports {
			if key := a.route.Key; key.Kind == model.GRPCRoute {
				winners[scopeKey{number, key.Namespace}] = key
			}
		}
	}
	for _, a := range attached {
		if a.route.Key.Kind != model.HTTPRoute || len(a.ports) == 0 {
			continue
		}
		var winner model.RouteKey
		a.ports = slices.DeleteFunc(a.ports, func(number uint16) bool {
			key, lost := winners[scopeKey{number, a.route.Key.Namespace}]
			winner = cmp.Or(winner, key)
			return lost
		})
		switch {
		case len(a.ports) == 0:
			a.refuse(newCondition(Conflicted, "spec.parentRefs[%d]: %s applies to the same port of %s, and takes precedence; "+
				"use one kind of route for each port, and set port in both routes", a.ref.Index, winner, a.ref.Target))
		case winner != model.RouteKey{}:
			a.status.Accepted.Message += ", except on the ports that have a GRPCRoute"
		}
	}
}

// mergeRules returns the rules of each port. own is the parent's namespace.
func mergeRules(own string, attached []*attachment) map[uint16]model.PortRoutes {
	merged, last := map[scopeKey][]model.RoutedRule{}, map[scopeKey]*model.Route{}
	for _, a := range attached {
		for _, number := range a.ports {
			key := scopeKey{number, a.route.Key.Namespace}
			if key.namespace == own {
				key.namespace = ""
			}
			if last[key] == a.route {
				continue // two of its parentRefs name the port
			}
			last[key] = a.route
			for i := range a.rules {
				for _, match := range a.rules[i].Matches {
					merged[key] = append(merged[key], model.RoutedRule{Route: a.route.Key, Match: match, Rule: &a.rules[i], Index: i})
				}
			}
		}
	}
	return groupByPort(merged)
}

// groupByPort orders the rules and the scopes. A namespace's rules for OtherPorts also apply to the ports that only other
// namespaces name.
func groupByPort(merged map[scopeKey][]model.RoutedRule) map[uint16]model.PortRoutes {
	if len(merged) == 0 {
		return nil
	}
	ports := map[uint16]model.PortRoutes{}
	for key, rules := range merged {
		slices.SortStableFunc(rules, func(a, b model.RoutedRule) int { return slices.Compare(b.Match.Precedence[:], a.Match.Precedence[:]) })
		ports[key.port] = append(ports[key.port], model.RouteScope{Namespace: key.namespace, Rules: rules})
	}
	for number, scopes := range ports {
		for _, other := range ports[OtherPorts] {
			if merged[scopeKey{number, other.Namespace}] == nil {
				scopes = append(scopes, other)
			}
		}
		// The descending order puts the scope for all callers last.
		slices.SortFunc(scopes, func(a, b model.RouteScope) int { return cmp.Compare(b.Namespace, a.Namespace) })
		ports[number] = scopes
	}
	return ports
}
