package routetable

import (
	"maps"
	"net/netip"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Services maintains the table for Kubernetes Services and pod IPs. It needs no index, because only the ports with routes
// or cookies have virtual hosts.
type Services struct {
	writer
	// clusterIPs holds the addresses of the Services with rules.
	clusterIPs map[model.ServiceKey][]netip.Addr
	// pods holds the pods to which the rules of each headless Service apply.
	pods map[model.ServiceKey]*routedPods
	// cookies holds the ClusterIPs of the ports whose clusters set a cookie.
	cookies map[servicePort][]netip.Addr
	// built holds the virtual hosts of the last table.
	built map[builtKey][]*routev3.VirtualHost
}

type servicePort struct {
	service model.ServiceKey
	number  uint16
}

type builtKey struct {
	clusterIP netip.Addr
	rules     *routes.Result
}

// NewServices returns a table that is not in the cache until the first Update.
func NewServices(cfg Config) *Services {
	t := &Services{clusterIPs: map[model.ServiceKey][]netip.Addr{}, cookies: map[servicePort][]netip.Addr{}}
	t.pods = map[model.ServiceKey]*routedPods{}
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

// SetCookie records whether a port's clusters set a cookie.
func (t *Services) SetCookie(p services.Port, setsCookie bool) {
	key := servicePort{p.Service, p.At.Port()}
	switch i := slices.Index(t.cookies[key], p.At.Addr()); {
	case setsCookie == (i >= 0):
		return
	case setsCookie:
		t.cookies[key] = append(t.cookies[key], p.At.Addr())
	case len(t.cookies[key]) == 1:
		delete(t.cookies, key)
	default:
		t.cookies[key] = slices.Delete(t.cookies[key], i, i+1)
	}
	t.dirty, t.built = true, nil // any route may have the port as a backend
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
	built, taken := map[builtKey][]*routev3.VirtualHost{}, map[netip.Addr]*routes.Result{}
	for _, service := range slices.SortedFunc(maps.Keys(rules), model.ServiceKey.Compare) {
		for _, ip := range t.clusterIPs[service] {
			if taken[ip] != nil {
				continue // Envoy would reject the table; services.Engine prefers the first Service too
			}
			key := builtKey{ip, rules[service]}
			if built[key], taken[ip] = t.built[key], key.rules; built[key] == nil {
				built[key] = t.buildHosts(key)
			}
			hosts = append(hosts, built[key]...)
		}
	}
	t.built = built
	hosts = t.appendPodHosts(hosts, rules)
	var unrouted []netip.AddrPort
	for p, clusterIPs := range t.cookies {
		for _, ip := range clusterIPs {
			if r := taken[ip]; r == nil || r.Ports[p.number] == nil {
				unrouted = append(unrouted, netip.AddrPortFrom(ip, p.number))
			}
		}
	}
	if len(unrouted) > 0 {
		hosts = append(hosts, resource.NewCookieHost(unrouted))
	}
	return []*routev3.RouteConfiguration{resource.ServiceRoutes(hosts...)}, len(hosts) > MaxUnindexedServices
}

func (t *Services) buildHosts(key builtKey) (out []*routev3.VirtualHost) {
	for _, number := range slices.Sorted(maps.Keys(key.rules.Ports)) {
		p := resource.RoutedPort{Service: key.rules.Parent.Service, Number: number, Routes: key.rules.Ports[number], TrustDomain: t.cfg.TrustDomain}
		p.SetsCookie = t.reachesCookie(p)
		out = append(out, resource.CompactHost(resource.NewRoutedService(key.clusterIP, p)))
	}
	return out
}

// reachesCookie reports whether a port with routes, or one of its backends, sets a cookie.
func (t *Services) reachesCookie(p resource.RoutedPort) bool {
	setsCookie := func(b model.RouteBackend) bool { return t.cookies[servicePort{b.Target.Service, b.Port}] != nil }
	return t.cookies[servicePort{p.Service, p.Number}] != nil || slices.ContainsFunc(p.Routes, func(s model.RouteScope) bool {
		return slices.ContainsFunc(s.Rules, func(r model.RoutedRule) bool { return slices.ContainsFunc(r.Rule.Backends, setsCookie) })
	})
}
