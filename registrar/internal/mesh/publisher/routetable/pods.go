package routetable

import (
	"maps"
	"net/netip"
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// PortPair is a port of a headless Service and its target port. A named target port can differ between pods.
type PortPair struct{ Number, Target uint16 }

// routedPods holds the pods of a headless Service with rules.
type routedPods struct {
	addresses map[PortPair][]netip.Addr
	// hosts were built from rules, which is nil until a table contains them.
	rules *routes.Result
	hosts []*routev3.VirtualHost
}

// SetPods replaces the sorted addresses to which a headless Service's rules apply. Before the next Update, each address and target
// port must belong to only one Service, and no address may be a ClusterIP, because Envoy rejects a table with a repeated domain.
func (t *Services) SetPods(key model.ServiceKey, addresses map[PortPair][]netip.Addr) {
	switch old := t.pods[key]; {
	case old == nil && len(addresses) == 0, old != nil && maps.EqualFunc(old.addresses, addresses, slices.Equal):
		return
	case len(addresses) == 0:
		delete(t.pods, key)
	default:
		t.pods[key] = &routedPods{addresses: addresses}
	}
	t.dirty = true
}

// appendPodHosts adds one virtual host for each port, so that the rules take the same memory for any number of pods.
func (t *Services) appendPodHosts(hosts []*routev3.VirtualHost, rules results) []*routev3.VirtualHost {
	for key, pods := range t.pods { // resource.ServiceRoutes sorts them
		if pods.rules != rules[key] {
			pods.rules, pods.hosts = rules[key], nil
			for pair, addresses := range pods.addresses {
				if pods.rules != nil && pods.rules.Ports[pair.Number] != nil {
					p := resource.RoutedPort{Service: key, Number: pair.Target, Routes: pods.rules.Ports[pair.Number], TrustDomain: t.cfg.TrustDomain}
					pods.hosts = append(pods.hosts, resource.CompactHost(resource.NewRoutedPods(addresses, p)))
				}
			}
		}
		hosts = append(hosts, pods.hosts...)
	}
	return hosts
}
