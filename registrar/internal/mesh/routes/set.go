package routes

import (
	"maps"
	"reflect"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Batch is a set of changes to routes and ReferenceGrants.
type Batch struct {
	// Routes replace the routes with the same keys. A route without parents counts as deleted.
	Routes        []model.Route
	DeletedRoutes []model.RouteKey
	Grants        []model.Grant
	DeletedGrants []model.GrantKey
}

// Set holds routes and ReferenceGrants, and tracks the parents whose Result may have changed. It is not safe for
// concurrent use.
type Set struct {
	routes map[model.RouteKey]*model.Route
	// grants are indexed by namespace and name.
	grants map[string]map[string]model.Grant
	// byParent holds the routes of each parent, and byBackend the routes that refer to each backend or mirror.
	byParent, byBackend index
	budgets             budgets
	memory              map[model.RouteKey]Memory
	pools               map[model.TargetKind]*pool
	changed             map[model.RouteTarget]struct{}
}

type index map[model.RouteTarget]map[model.RouteKey]*model.Route

func (x index) add(target model.RouteTarget, r *model.Route) {
	if x[target] == nil {
		x[target] = map[model.RouteKey]*model.Route{}
	}
	x[target][r.Key] = r
}

func (x index) remove(target model.RouteTarget, r *model.Route) {
	if delete(x[target], r.Key); len(x[target]) == 0 {
		delete(x, target)
	}
}

// NewSet returns an empty Set. mode says whether it refuses the routes that exceed a share.
func NewSet(mode model.ShareMode) *Set {
	return &Set{
		routes: map[model.RouteKey]*model.Route{}, grants: map[string]map[string]model.Grant{},
		byParent: index{}, byBackend: index{}, budgets: budgets{}, changed: map[model.RouteTarget]struct{}{},
		memory: map[model.RouteKey]Memory{}, pools: newPools(mode),
	}
}

// Apply applies the deletions in b, and then its other changes. It does not modify the values, and neither may the caller.
func (s *Set) Apply(b Batch) {
	s.applyRoutes(b)
	s.applyGrants(b)
}

func (s *Set) applyRoutes(b Batch) {
	namespaces := map[string]bool{}
	for _, key := range b.DeletedRoutes {
		s.deleteRoute(key)
		namespaces[key.Namespace] = true
	}
	for _, r := range b.Routes {
		if reflect.DeepEqual(s.routes[r.Key], &r) {
			continue // only its status has changed
		}
		if s.deleteRoute(r.Key); len(r.Parents) > 0 {
			s.routes[r.Key], s.memory[r.Key] = &r, EstimateMemory(&r)
			s.updateIndexes(&r, index.add)
			s.budgets.add(&r)
		}
		namespaces[r.Key.Namespace] = true
	}
	for namespace := range namespaces {
		for _, r := range s.budgets.update(namespace) {
			s.markParents(r)
		}
	}
}

func (s *Set) applyGrants(b Batch) {
	namespaces := map[string]bool{}
	for _, key := range b.DeletedGrants {
		if delete(s.grants[key.Namespace], key.Name); len(s.grants[key.Namespace]) == 0 {
			delete(s.grants, key.Namespace)
		}
		namespaces[key.Namespace] = true
	}
	for _, g := range b.Grants {
		if s.grants[g.Key.Namespace] == nil {
			s.grants[g.Key.Namespace] = map[string]model.Grant{}
		}
		s.grants[g.Key.Namespace][g.Key.Name], namespaces[g.Key.Namespace] = g, true
	}
	if len(namespaces) > 0 {
		s.markUsers(func(backend model.RouteTarget) bool { return namespaces[backend.Service.Namespace] })
	}
}

func (s *Set) deleteRoute(key model.RouteKey) {
	if old := s.routes[key]; old != nil {
		delete(s.routes, key)
		delete(s.memory, key)
		s.updateIndexes(old, index.remove)
		s.budgets.remove(old)
	}
}

func (s *Set) updateIndexes(r *model.Route, update func(index, model.RouteTarget, *model.Route)) {
	s.markParents(r)
	for _, p := range r.Parents {
		update(s.byParent, p.Target, r)
	}
	for _, rule := range r.Rules {
		for _, b := range rule.Backends {
			update(s.byBackend, b.Target, r)
		}
		for _, m := range rule.Mirrors {
			update(s.byBackend, m.Target, r)
		}
	}
}

func (s *Set) markParents(r *model.Route) {
	for _, p := range r.Parents {
		s.changed[p.Target] = struct{}{}
	}
}

// markUsers marks the parents of the routes that refer to a selected backend.
func (s *Set) markUsers(isSelected func(backend model.RouteTarget) bool) {
	for backend, users := range s.byBackend {
		if isSelected(backend) {
			for _, r := range users {
				s.markParents(r)
			}
		}
	}
}

// MarkService records that the services.Spec of a Kubernetes Service may have changed.
func (s *Set) MarkService(key model.ServiceKey) {
	target := model.RouteTarget{Kind: model.KubeTarget, Service: key}
	if s.byParent[target] != nil {
		s.changed[target] = struct{}{}
	}
	for _, r := range s.byBackend[target] {
		s.markParents(r)
	}
}

// MarkAll records that any Result may have changed, as after a change of the labeled namespaces.
func (s *Set) MarkAll() {
	for parent := range s.byParent {
		s.changed[parent] = struct{}{}
	}
}

// TakeChanged returns the sorted parents whose Result may have changed since the last call, including those that have
// lost their last route. It first brings the shares up to date. lookup may be nil if no Service will be compiled.
func (s *Set) TakeChanged(lookup LookupFunc) []model.RouteTarget {
	if len(s.changed) == 0 {
		return nil
	}
	s.updateShares(lookup)
	out := slices.SortedFunc(maps.Keys(s.changed), model.RouteTarget.Compare)
	s.changed = map[model.RouteTarget]struct{}{} // a cleared map would keep its size
	return out
}

// updateShares measures the changed parents, and marks the parents of the routes that start or stop fitting.
func (s *Set) updateShares(lookup LookupFunc) {
	for target := range s.changed {
		if target.Kind == model.MeshTarget || lookup != nil {
			s.pools[target.Kind].setClaims(target, s.listClaims(s.attachRoutes(target, lookup)))
		}
	}
	for _, p := range s.pools {
		for _, key := range p.update() {
			s.markParents(s.routes[key])
		}
	}
}

// ListExcesses returns the namespaces whose routes for a kind of parent do not fit, as of the last TakeChanged. Unlike the
// other methods, it is safe for concurrent use, so that a scrape does not wait for a table. The result must not be modified.
func (s *Set) ListExcesses(kind model.TargetKind) []model.Excess {
	if out := s.pools[kind].excesses.Load(); out != nil {
		return *out
	}
	return nil
}

// ListParents returns the sorted parents that have a route.
func (s *Set) ListParents() []model.RouteTarget {
	return slices.SortedFunc(maps.Keys(s.byParent), model.RouteTarget.Compare)
}

// Has reports whether a parent has a route.
func (s *Set) Has(parent model.RouteTarget) bool { return s.byParent[parent] != nil }

// HasParentOfKind reports whether a route has a parent of this kind.
func (s *Set) HasParentOfKind(kind model.TargetKind) bool {
	for parent := range s.byParent {
		if parent.Kind == kind {
			return true
		}
	}
	return false
}

// isGranted reports whether a ReferenceGrant lets a route refer to a backend.
func (s *Set) isGranted(route model.RouteKey, backend model.RouteTarget) bool {
	route.Name = ""
	all := backend
	all.Service.Name = ""
	for _, g := range s.grants[backend.Service.Namespace] {
		if slices.Contains(g.From, route) && (slices.Contains(g.To, backend) || slices.Contains(g.To, all)) {
			return true
		}
	}
	return false
}
