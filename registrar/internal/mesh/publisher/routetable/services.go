package routetable

import (
	"maps"
	"net/netip"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Services maintains the table for Kubernetes Services and pod IPs. It needs no index, because only the ports with routes
// have virtual hosts.
type Services struct {
	writer
	// clusterIPs holds the addresses of the Services with rules.
	clusterIPs map[model.ServiceKey][]netip.Addr
	// built holds the virtual hosts of the last table.
	built map[builtKey][]*routev3.VirtualHost
}

type builtKey struct {
	clusterIP netip.Addr
	rules     *routes.Result
}

// NewServices returns a table that is not in the cache until the first Update.
func NewServices(cfg Config) *Services {
	t := &Services{clusterIPs: map[model.ServiceKey][]netip.Addr{}}
	t.writer = writer{cfg: cfg, build: t.buildTables, rules: newVersions(), dirty: true}
	return t
}

// Key returns the table's key in the cache.
func (*Services) Key() cache.Key {
	return cache.Key{Kind: cache.Route, Name: resource.ServiceRoutesName}
}

// SetRoutes replaces a Service's rules.
func (t *Services) SetRoutes(r routes.Result, clusterIPs []netip.Addr) {
	key := r.Parent.Service
	if len(r.Ports) == 0 {
		clusterIPs = nil
	}
	if t.rules.set(r) || !slices.Equal(t.clusterIPs[key], clusterIPs) {
		t.dirty = true
	}
	if t.clusterIPs[key] = clusterIPs; clusterIPs == nil {
		delete(t.clusterIPs, key)
	}
}

// LacksPort reports whether the rules for a Service's port are waiting for the next rebuild.
func (t *Services) LacksPort(key model.ServiceKey, number uint16) bool {
	hasPort := func(r *routes.Result) bool { return r != nil && r.Ports[number] != nil }
	_, pending := t.rules.pending[key]
	return pending && !hasPort(t.rules.trial[key]) && !hasPort(t.rules.accepted[key])
}

// Update rebuilds an outdated table when its pace allows. The first call is never delayed.
func (t *Services) Update() { t.update(false) }

func (t *Services) buildTables(rules results) (tables []*routev3.RouteConfiguration, large bool) {
	var hosts []*routev3.VirtualHost
	built, taken := map[builtKey][]*routev3.VirtualHost{}, map[netip.Addr]bool{}
	for _, service := range slices.SortedFunc(maps.Keys(rules), model.ServiceKey.Compare) {
		for _, ip := range t.clusterIPs[service] {
			if taken[ip] {
				continue // Envoy would reject the table; services.Engine prefers the first Service too
			}
			key := builtKey{ip, rules[service]}
			if built[key], taken[ip] = t.built[key], true; built[key] == nil {
				built[key] = t.buildHosts(key)
			}
			hosts = append(hosts, built[key]...)
		}
	}
	t.built = built
	return []*routev3.RouteConfiguration{resource.ServiceRoutes(hosts...)}, len(hosts) > MaxUnindexedServices
}

func (t *Services) buildHosts(key builtKey) (out []*routev3.VirtualHost) {
	for _, number := range slices.Sorted(maps.Keys(key.rules.Ports)) {
		p := resource.RoutedPort{Service: key.rules.Parent.Service, Number: number, Routes: key.rules.Ports[number], TrustDomain: t.cfg.TrustDomain}
		out = append(out, resource.CompactHost(resource.NewRoutedService(key.clusterIP, p)))
	}
	return out
}
