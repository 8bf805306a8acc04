package audit

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/routeaccess"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Selection names the services that the user asked for. An empty field matches all.
type Selection struct{ Namespace, Service string }

func (s Selection) includes(key model.ServiceKey) bool {
	return (s.Namespace == "" || s.Namespace == key.Namespace) && s.IncludesName(key.Name)
}

// IncludesName reports whether a service's name is selected. A shared name selects all its components.
func (s Selection) IncludesName(name string) bool {
	return s.Service == "" || s.Service == name || s.Service == annotation.CutComponent(name)
}

// listSelectedRoutes returns the routed ports whose parent is selected.
func (r Report) listSelectedRoutes(s Selection) []routeaccess.Port {
	return slices.DeleteFunc(slices.Clone(r.Routes), func(p routeaccess.Port) bool {
		return !slices.ContainsFunc(p.ListMembers(""), func(m routeaccess.Member) bool { return s.includes(m.Key()) })
	})
}

// addBackends returns a function that is true for the selected services, and for the backends and mirrors of their routes.
func (r Report) addBackends(s Selection) func(model.ServiceKey) bool {
	isBackend := map[model.ServiceKey]bool{}
	for _, p := range r.listSelectedRoutes(s) {
		for _, m := range p.Members {
			isBackend[m.Key()] = isBackend[m.Key()] || !m.IsParent()
		}
	}
	return func(key model.ServiceKey) bool { return s.includes(key) || isBackend[key] }
}

// SelectProposals returns the proposals for the selected services, for the backends and mirrors of their routes, and for the
// names that they share with other components. The key for a shared name comes with the keys of all its components.
func (r Report) SelectProposals(proposals []Proposal, s Selection) []Proposal {
	isWanted := r.addBackends(s)
	selected := map[model.ServiceKey]bool{}
	for _, p := range proposals {
		var group []model.ServiceKey
		for _, name := range append(slices.Clip(p.Components), p.Service) {
			group = append(group, model.ServiceKey{Namespace: p.Namespace, Name: name})
		}
		if slices.ContainsFunc(group, isWanted) {
			for _, key := range group {
				selected[key] = true
			}
		}
	}
	return slices.DeleteFunc(proposals, func(p Proposal) bool { return !selected[model.ServiceKey{Namespace: p.Namespace, Name: p.Service}] })
}

// FollowRoutes adds the other namespaces on which the selected proposals depend: the namespaces of the backends, and of their
// other parents. read returns the report for a namespace.
func (r Report) FollowRoutes(s Selection, read func(namespace string) (Report, error)) (Report, error) {
	for known := []string{s.Namespace}; s.Namespace != ""; {
		needed := slices.DeleteFunc(r.listRoutedNamespaces(s), func(namespace string) bool { return slices.Contains(known, namespace) })
		if len(needed) == 0 {
			break
		}
		next, err := read(needed[0])
		if err != nil {
			return r, err
		}
		r.Node, next.Node, known = "", "", append(known, needed[0]) // Merge would add the node's name
		r = Merge(r, next)
		r.Problems, r.Warnings = sortDistinct(r.Problems), sortDistinct(r.Warnings)
	}
	return r, nil
}

func (r Report) listRoutedNamespaces(s Selection) (namespaces []string) {
	for _, p := range r.listSelectedRoutes(s) {
		for _, rule := range p.Rules {
			for _, b := range rule.Backends {
				namespaces = append(namespaces, b.Namespace)
			}
		}
	}
	isWanted := r.addBackends(s)
	for _, p := range r.Routes {
		if slices.ContainsFunc(p.Members, func(m routeaccess.Member) bool { return isWanted(m.Key()) }) {
			namespaces = append(namespaces, p.Namespace)
		}
	}
	return sortDistinct(namespaces)
}

// drafts holds the proposals of a report while their rules are built.
type drafts map[model.ServiceKey]*draft

// passToBackends makes the rule of each backend admit what its parents' rules admit. It reads only the rules that the parents
// have for their own callers, because a request takes at most one route.
func (all drafts) passToBackends(routes []routeaccess.Port) {
	inherited := map[model.ServiceKey]map[uint16][]inheritance{}
	for _, p := range routes {
		for _, parent := range all.listProposed(p.ListMembers("")) {
			for _, rule := range p.Rules {
				from := inheritance{parent: parent.Key(), entries: p.Translate(rule, parent), isIncomplete: len(all[parent.Key()].Problems) > 0}
				for _, m := range all.listReceivers(p, rule, parent) {
					if inherited[m.Key()] == nil {
						inherited[m.Key()] = map[uint16][]inheritance{}
					}
					inherited[m.Key()][m.Port] = append(inherited[m.Key()][m.Port], from)
				}
			}
		}
	}
	for key, byPort := range inherited {
		all[key].inherit(byPort)
	}
}

// listProposed returns the members that have a draft of a rule, with its entries.
func (all drafts) listProposed(members []routeaccess.Member) (out []routeaccess.Member) {
	for _, m := range members {
		if d := all[m.Key()]; d != nil && d.rule != nil {
			m.Entry = d.rule.Find(m.Port)
			out = append(out, m)
		}
	}
	return out
}

// listReceivers returns the members of a rule's backends, except the parent itself. It warns of the backends that get no proposal.
func (all drafts) listReceivers(p routeaccess.Port, rule routeaccess.Rule, parent routeaccess.Member) (out []routeaccess.Member) {
	for _, b := range rule.Backends {
		members := p.ListMembers(b.Name)
		if b.IsOutside {
			all[parent.Key()].warnOnce("a route leads to " + b.String() + ", whose endpoints outside the mesh admit every request; bring them into the mesh")
		} else if len(members) == 0 {
			all[parent.Key()].warnOnce("a route leads to " + b.String() + ", which has no known pod and so gets no rule; propose again when it has one")
		}
		for _, m := range all.listProposed(members) {
			if m.Key() != parent.Key() || m.Port != parent.Port {
				out = append(out, m)
			}
		}
	}
	return out
}

// warnOfGaps reports what `check` will find once the proposals are in force.
func (all drafts) warnOfGaps(routes []routeaccess.Port) {
	for _, p := range routes {
		p.Members = slices.Clone(p.Members)
		for i, m := range p.Members {
			if d := all[m.Key()]; d != nil && d.Value != "" {
				p.Members[i].Entry = d.rule.Find(m.Port)
			}
		}
		for _, g := range p.ListGaps() {
			if d := all[g.Admitting.Key()]; d != nil {
				d.warnOnce(text.Escape("with these proposals, "+g.String()) + "; add the caller to the parent's rule if it uses the route, or remove it here")
			}
		}
	}
}

func (p *Proposal) warnOnce(message string) {
	if !slices.Contains(p.Warnings, message) {
		p.Warnings = append(p.Warnings, message)
	}
}

func hasCallers(rule access.Rule) bool {
	return slices.ContainsFunc(rule, func(e access.Entry) bool {
		return slices.ContainsFunc(e.ListRequests(), func(r access.RequestEntry) bool { return !r.Callers.Equal(access.Callers{}) })
	})
}
