package kube

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/routetable"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// router compiles the routes whose parent is a Service. It is guarded by Publisher.mu.
type router struct {
	set    *routes.Set
	engine *services.Engine
	table  *routetable.Services
	// needed is set from the first local pod with the listeners for Services. The table is never removed, because draining
	// listeners may still use it.
	needed bool
	// published is set once the table is in the cache.
	published bool
}

// compile passes the changed routes to the engine and to the table. specs is the result of the engine's TakeChangedSpecs.
func (r *router) compile(specs []model.ServiceKey) {
	for _, key := range specs {
		r.set.MarkService(key)
	}
	for _, parent := range r.set.TakeChanged(r.engine.LookupSpec) {
		if parent.Kind == model.KubeTarget {
			result := r.set.Compile(parent, r.engine.LookupSpec)
			r.engine.SetRouted(parent.Service, slices.Sorted(maps.Keys(result.Ports)))
			r.table.SetRoutes(result, r.engine.LookupSpec(parent.Service).ClusterIPs)
			r.updatePods(parent.Service)
		}
	}
}

// updatePods tells the table to which pods the routes of headless Services apply.
func (r *router) updatePods(keys ...model.ServiceKey) {
	for _, key := range keys {
		addresses := map[routetable.PortPair][]netip.Addr{}
		for number, members := range r.engine.Pods.ListMembers(key) {
			for _, at := range members {
				if p, _ := r.engine.Pods.FindPodPort(at); p.Routed && p.Service == key && p.ServicePort.Number == number {
					pair := routetable.PortPair{Number: number, Target: at.Port()}
					addresses[pair] = append(addresses[pair], at.Addr())
				}
			}
		}
		r.table.SetPods(key, addresses)
	}
}

// updateCookies tells the table which of the changed ports set a cookie.
func (r *router) updateCookies(changed []services.Port) {
	for _, p := range changed {
		r.table.SetCookie(p, r.setsCookie(p))
	}
}

func (r *router) setsCookie(p services.Port) bool {
	if !r.engine.HasStickyPort(p.Service) { // this is much cheaper than the port's backends
		return false
	}
	b, _ := r.engine.Backends(p.At)
	key, _ := b.Balancing.Algorithm().SessionKey()
	return key.SetsCookie && b.Service == p.Service
}

// publish updates the table. While Services are missing, Envoy keeps the table of an earlier registrar, because a table
// without their routes would send requests to the parents' pods.
func (r *router) publish(hasServices bool) {
	if r.needed && (hasServices || !r.published && !r.set.HasParentOfKind(model.KubeTarget)) {
		r.published = true
		r.table.Update()
	}
}

// ApplyRoutes applies changes of routes and ReferenceGrants. The complete list must precede the first SetPod.
func (p *Publisher) ApplyRoutes(b routes.Batch) {
	p.update(func() { p.router.set.Apply(b) })
}

// ListRouteExcesses returns the namespaces whose routes for Services exceed a share. The result must not be modified.
func (p *Publisher) ListRouteExcesses() []model.Excess {
	return p.router.set.ListExcesses(model.KubeTarget)
}

// FindRoutes returns the routes of a Service, or of all Services that have any if key is nil. It returns none while
// the Services are not listed, because the conditions would call them missing.
func (p *Publisher) FindRoutes(key *model.ServiceKey) []routes.Result {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isComplete() && !p.isIdle() {
		return nil
	}
	return p.router.table.Describe(p.router.set, model.KubeTarget, key, p.engine.LookupSpec)
}
