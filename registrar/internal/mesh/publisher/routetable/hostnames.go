package routetable

import (
	"fmt"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const subsetHint = "remove the headers x-aether-subset-* and x-aether-pod at your edge proxy"

// Hostnames maintains the two tables for mesh hostnames, which route by authority and by dialed address.
type Hostnames struct {
	writer
	domain string
	// engine provides the caps and the selectable pods. It is only read.
	engine *projection.Engine

	services routedServices
	// called are the services for which Envoy has needed a cluster by hostname.
	called map[model.ServiceKey]bool
	// These are the caps in resource.RouteTable.
	atCap, subsetsAtCap, emptySubsetsAtCap, destinationsAtCap bool
	// closedSubsets is resource.SubsetLimits.Closed.
	closedSubsets []string
	// listed are the services for which a selector has matched no pod. While emptySubsetsAtCap is set, the table
	// lists their pods. Listing all services would rebuild it for every pod of the mesh.
	listed map[model.ServiceKey]bool
	// urgent is set if the next Update must not be delayed.
	urgent bool
}

// NewHostnames puts the first tables into the cache, because Envoy needs them even if the mesh has no services.
// Config.Lock must also guard the engine.
func NewHostnames(cfg Config, domain string, engine *projection.Engine) (*Hostnames, error) {
	t := &Hostnames{
		domain: domain, engine: engine, services: routedServices{}, called: map[model.ServiceKey]bool{}, listed: map[model.ServiceKey]bool{},
	}
	t.writer = writer{cfg: cfg, build: t.buildTables, rules: newVersions()}
	if err := t.write(); err != nil {
		return nil, fmt.Errorf("build the first route table: %w", err)
	}
	return t, nil
}

// Keys returns the cache keys that Envoy must acknowledge before a change of the virtual hosts is in effect.
func (*Hostnames) Keys() []cache.Key {
	return []cache.Key{{Kind: cache.Route, Name: resource.RoutesName}}
}

// Set replaces a service's virtual hosts. A service without any is removed.
func (t *Hostnames) Set(key model.ServiceKey, hosts []projection.VirtualHost, routing projection.Routing) {
	// At the cap, the table also has the addresses of all HTTP ports.
	rules, isNew := t.rules.wanted[key], t.services[key] == nil
	changed := t.services.set(key, hosts)
	t.dirty = t.dirty || changed || t.emptySubsetsAtCap
	// Until a new port has its virtual host, the catch-all would send requests to its pods. A service that a route has just
	// created has none.
	t.urgent = t.urgent || changed && rules != nil && (!isNew || len(rules.Claimed) == 0)
	if len(hosts) == 0 {
		delete(t.called, key)
		delete(t.listed, key)
		return
	}
	if s := t.services[key]; s.routing != routing {
		s.routing, s.routed = routing, routedHosts{}
		t.dirty = t.dirty || rules != nil || t.destinationsAtCap
	}
}

// SetRoutes replaces a service's rules.
func (t *Hostnames) SetRoutes(r routes.Result) {
	if t.rules.set(r) {
		t.dirty = true
	}
}

// ListBackends returns the cluster names of the backends and mirrors that Envoy may use before the next SetRoutes.
func (t *Hostnames) ListBackends() map[string]bool {
	names := map[string]bool{}
	for _, rule := range t.rules.listRules() {
		for _, b := range rule.Backends {
			names[t.nameBackend(b.BackendRef, b.Selector)] = true
		}
		for _, m := range rule.Mirrors {
			names[t.nameBackend(m.BackendRef, nil)] = true
		}
	}
	return names
}

// MarkCalled moves a service out of the index, so that its further requests need no lookup there.
func (t *Hostnames) MarkCalled(key model.ServiceKey) {
	if !t.called[key] {
		t.called[key] = true
		t.dirty = t.dirty || t.services.isIndexed()
	}
}

// IncludePods makes the table list a service's pods from now on. Call it when a selector has matched none of them.
func (t *Hostnames) IncludePods(key model.ServiceKey) {
	if !t.listed[key] {
		t.listed[key] = true
		t.RenewPods(key)
	}
}

// RenewPods marks the table as outdated if it lists the service's pods.
func (t *Hostnames) RenewPods(key model.ServiceKey) {
	t.dirty = t.dirty || t.emptySubsetsAtCap && t.listed[key]
}

// setCap changes one of the caps, and reports whether it was reached.
func (t *Hostnames) setCap(reached *bool, now bool) bool {
	if *reached == now {
		return false
	}
	*reached, t.dirty = now, true
	return now
}

// Update rebuilds an outdated table when its pace allows, or immediately if urgent is set.
func (t *Hostnames) Update(urgent bool) {
	if t.setCap(&t.atCap, t.engine.AtCap()) {
		t.cfg.Log.Warn("too many unknown names were requested; new unknown names get 503", "names", t.engine.Asked())
	}
	if t.setCap(&t.subsetsAtCap, t.engine.MatchedSubsets().IsExhausted()) {
		t.cfg.Log.Warn("too many pod subsets were requested; new subsets get 503", "subsets", t.engine.Subsets(), "hint", subsetHint)
	}
	if closed := t.engine.MatchedSubsets().ListClosed(); !slices.Equal(closed, t.closedSubsets) {
		if len(t.closedSubsets) == 0 {
			t.cfg.Log.Warn("too many pod subsets were requested; new subsets of some namespaces get 503", "subsets", t.engine.Subsets(), "hint", subsetHint)
		}
		t.closedSubsets, t.dirty = closed, true
	}
	if t.setCap(&t.emptySubsetsAtCap, t.engine.EmptySubsetsAtCap()) {
		t.cfg.Log.Warn("too many subset selectors matched no pod; the route table now rejects them", "subsets", t.engine.Subsets(), "hint", subsetHint)
		urgent = true // until the table is updated, each new selector consumes memory
	}
	if t.setCap(&t.destinationsAtCap, t.engine.DestinationsAtCap()) {
		t.cfg.Log.Warn("destination-routed requests dialed too many addresses without an HTTP port", "names", t.engine.Asked(),
			"hint", "requests without a Host header get 503 at addresses that are new to Envoy, until it restarts")
	}
	t.update(urgent || t.urgent)
	t.urgent = false
}

func (t *Hostnames) buildTables(rules results) (tables []*routev3.RouteConfiguration, large bool) {
	subsets := t.buildSubsetLimits()
	table := resource.RouteTable{Domain: t.domain, AtCap: t.atCap, Subsets: subsets, DestinationsAtCap: t.destinationsAtCap}
	var byAddress []*routev3.VirtualHost
	var served []string
	for key, s := range t.services {
		if t.destinationsAtCap && rules[key] == nil {
			served = s.appendDestinations(served)
		}
		switch {
		case rules[key] != nil: // the index cannot express rules
			routed := s.buildRouted(rules[key], t.cfg.TrustDomain, t.nameBackend)
			table.VirtualHosts, byAddress = append(table.VirtualHosts, routed.byName...), append(byAddress, routed.byAddress...)
		case t.services.isIndexed() && !t.called[key]:
			table.Index = append(table.Index, s.entry)
		default:
			table.VirtualHosts = append(table.VirtualHosts, s.buildHosts()...)
		}
	}
	if len(served) > 0 {
		byAddress = append(byAddress, resource.NewServedDestinations(served))
	}
	return []*routev3.RouteConfiguration{resource.Routes(table), resource.DestinationRoutes(t.destinationsAtCap, subsets, byAddress...)}, t.services.isIndexed()
}

func (t *Hostnames) nameBackend(ref model.BackendRef, selector map[string]string) string {
	return projection.NameBackend(t.domain, ref, selector)
}

func (t *Hostnames) buildSubsetLimits() resource.SubsetLimits {
	limits := resource.SubsetLimits{AtCap: t.subsetsAtCap, Closed: t.closedSubsets, OnlySelectable: t.emptySubsetsAtCap}
	if limits.OnlySelectable {
		for _, selectable := range t.engine.SelectablePorts(t.listed) {
			limits.Ports = append(limits.Ports, resource.SelectablePort(selectable))
		}
	}
	return limits
}
