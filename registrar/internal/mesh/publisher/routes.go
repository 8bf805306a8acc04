package publisher

import (
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const subsetHint = "remove the headers x-aether-subset-* and x-aether-pod at your edge proxy"

// routeTable holds the input of the outbound route tables.
type routeTable struct {
	services routedServices
	// called are the services for which Envoy has needed a cluster by hostname.
	called map[model.ServiceKey]bool
	// dirty is set if the input differs from the tables in the cache.
	dirty bool
	// These are the caps in resource.RouteTable.
	atCap, subsetsAtCap, emptySubsetsAtCap, destinationsAtCap bool
	// listed are the services for which a selector has matched no pod. While emptySubsetsAtCap is set, the table
	// lists their pods. Listing all services would rebuild it for every pod of the mesh.
	listed map[model.ServiceKey]bool
	pace   tablePace
}

func newRouteTable() routeTable {
	return routeTable{services: routedServices{}, called: map[model.ServiceKey]bool{}, listed: map[model.ServiceKey]bool{}}
}

func (t *routeTable) set(key model.ServiceKey, hosts []projection.VirtualHost) {
	// At the cap, the table also has the addresses of all HTTP ports.
	if t.services.set(key, hosts) || t.emptySubsetsAtCap {
		t.dirty = true
	}
	if len(hosts) == 0 {
		delete(t.called, key)
		delete(t.listed, key)
	}
}

// markCalled moves a service out of the index, so that its further requests need no lookup there.
func (t *routeTable) markCalled(key model.ServiceKey) {
	if !t.called[key] {
		t.called[key] = true
		t.dirty = t.dirty || t.services.isIndexed()
	}
}

// resolveName returns the engine's answer for the name of a cluster that Envoy needs. If the name selects none of a
// service's pods, the table lists them from now on.
func (p *Publisher) resolveName(name string) projection.Answer {
	a, t := p.engine.Resolve(name), &p.table
	if a.Kind == projection.Real && !a.Cluster.ByAddress {
		t.markCalled(a.Service)
	}
	if strings.Contains(name, resource.SubsetMark) && !inUse(a) && a.Service != (model.ServiceKey{}) && !t.listed[a.Service] {
		t.listed[a.Service] = true
		t.renewPods(a.Service)
	}
	return a
}

// renewPods marks the table as outdated if it lists the service's pods.
func (t *routeTable) renewPods(key model.ServiceKey) {
	t.dirty = t.dirty || t.emptySubsetsAtCap && t.listed[key]
}

// setCap changes one of the caps, and reports whether it was reached.
func (t *routeTable) setCap(reached *bool, now bool) bool {
	if *reached == now {
		return false
	}
	*reached, t.dirty = now, true
	return now
}

// updateTable rebuilds an outdated table when its pace allows, or immediately if urgent is set. The caller holds mu.
func (p *Publisher) updateTable(urgent bool) {
	t := &p.table
	if t.setCap(&t.atCap, p.engine.AtCap()) {
		p.log.Warn("too many unknown names were requested; the route table refuses further ones", "names", p.engine.Asked())
	}
	if t.setCap(&t.subsetsAtCap, p.engine.SubsetsAtCap()) {
		p.log.Warn("too many different subsets of pods were selected; further ones get 503", "subsets", p.engine.Subsets(), "hint", subsetHint)
	}
	if t.setCap(&t.emptySubsetsAtCap, p.engine.EmptySubsetsAtCap()) {
		p.log.Warn("many selections matched no pod; the route table now refuses such selections", "subsets", p.engine.Subsets(), "hint", subsetHint)
		urgent = true // until the table is updated, each new selector consumes memory
	}
	if t.setCap(&t.destinationsAtCap, p.engine.DestinationsAtCap()) {
		p.log.Warn("destination-routed requests dialed too many addresses without an HTTP port", "names", p.engine.Asked(),
			"hint", "requests to addresses that are new to Envoy get 503 until it restarts")
	}
	switch {
	case t.dirty && urgent:
		p.rebuildTable()
	case t.dirty:
		p.scheduleRebuild()
	}
}

func (p *Publisher) rebuildTable() {
	defer p.table.pace.endDelay()
	if err := p.applyTable(); err != nil {
		p.log.Error("route table cannot be built; Envoy keeps the last good one", "error", err)
	}
}

func (p *Publisher) applyTable() error {
	t := &p.table
	start := p.cfg.Now()
	subsets := p.buildSubsetLimits()
	table := resource.RouteTable{Domain: p.cfg.Domain, AtCap: t.atCap, Subsets: subsets, DestinationsAtCap: t.destinationsAtCap}
	t.services.addTo(&table, t.called)
	r, err := cache.NewResource(resource.RoutesName, resource.Routes(table))
	if err != nil {
		return err
	}
	byDestination, err := cache.NewResource(resource.DestinationRoutesName, resource.DestinationRoutes(t.destinationsAtCap, subsets))
	if err != nil {
		return err
	}
	p.cache.Apply(cache.Batch{Set: map[cache.Kind][]cache.Resource{cache.Route: {r, byDestination}}})
	t.dirty = false
	t.pace.charge(start, p.cfg.Now())
	p.chargeEnvoyTime()
	return nil
}

func (p *Publisher) buildSubsetLimits() resource.SubsetLimits {
	limits := resource.SubsetLimits{AtCap: p.table.subsetsAtCap, OnlySelectable: p.table.emptySubsetsAtCap}
	if limits.OnlySelectable {
		for _, selectable := range p.engine.SelectablePorts(p.table.listed) {
			limits.Ports = append(limits.Ports, resource.SelectablePort(selectable))
		}
	}
	return limits
}
