package routetable

import (
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// MaxUnindexedServices is the size of the largest mesh in which every service has virtual hosts. Each service
// adds about 50 us of Envoy's main thread to every update of the table. In a larger mesh, only the services that
// this node has called have virtual hosts, and the others are in the table's index.
const MaxUnindexedServices = 256

// routedServices holds each service's part of the route table.
type routedServices map[model.ServiceKey]*routedService

// routedService is one service's part of the route table.
type routedService struct {
	hosts []resource.VirtualHost
	entry resource.IndexEntry
	// built is nil until a table contains the virtual hosts.
	built []*routev3.VirtualHost
	// routing goes with hosts, and routed replaces built while the service has Gateway API routes.
	routing projection.Routing
	routed  routedHosts
}

// routedHosts are a service's virtual hosts with rules, for the two tables.
type routedHosts struct {
	rules             *routes.Result
	byName, byAddress []*routev3.VirtualHost
}

// set stores a service's virtual hosts, and reports whether they changed. A service without any is removed.
func (r routedServices) set(key model.ServiceKey, projected []projection.VirtualHost) bool {
	old := r[key]
	if len(projected) == 0 {
		delete(r, key)
		return old != nil
	}
	hosts := make([]resource.VirtualHost, len(projected))
	for i, h := range projected {
		hosts[i] = resource.VirtualHost{Name: h.Name, Domains: h.Domains, Cluster: h.Cluster, Imported: key.Peer != ""}
	}
	if old != nil && slices.EqualFunc(old.hosts, hosts, isSameHost) {
		return false
	}
	r[key] = &routedService{hosts: hosts, entry: resource.NewIndexEntry(hosts)}
	return true
}

func isSameHost(a, b resource.VirtualHost) bool {
	return a.Name == b.Name && a.Cluster == b.Cluster && slices.Equal(a.Domains, b.Domains)
}

func (r routedServices) isIndexed() bool { return len(r) > MaxUnindexedServices }

func (s *routedService) buildHosts() []*routev3.VirtualHost {
	if s.built == nil {
		for _, h := range s.hosts {
			s.built = append(s.built, resource.NewVirtualHost(h))
		}
	}
	return s.built
}

func (s *routedService) buildRouted(rules *routes.Result, trustDomain string, nameBackend resource.BackendNamer) routedHosts {
	if s.routed.rules == rules {
		return s.routed
	}
	out := routedHosts{rules: rules}
	for _, h := range s.hosts {
		r := s.routing.ReplaceHost(projection.VirtualHost{Name: h.Name, Domains: h.Domains, Cluster: h.Cluster})
		p := resource.RoutedPort{Service: rules.Parent.Service, Number: r.Port, Routes: rules.FindPort(r.Port), TrustDomain: trustDomain}
		if h.Cluster == "" {
			out.byName = append(out.byName, resource.NewVirtualHost(h))
		} else {
			out.byName = append(out.byName, resource.CompactHost(resource.NewRoutedHost(convertHost(r.ByName), p, nameBackend)))
		}
		if len(r.ByAddress.Domains) > 0 {
			out.byAddress = append(out.byAddress, resource.CompactHost(resource.NewRoutedDestination(convertHost(r.ByAddress), p, nameBackend)))
		}
	}
	s.routed = out
	return out
}

// appendDestinations adds the dialed addresses that lead to the service's HTTP ports.
func (s *routedService) appendDestinations(to []string) []string {
	for _, h := range s.hosts {
		to = append(to, s.routing.ReplaceHost(projection.VirtualHost{Name: h.Name, Cluster: h.Cluster}).ByAddress.Domains...)
	}
	return to
}

func convertHost(h projection.VirtualHost) resource.VirtualHost {
	return resource.VirtualHost{Name: h.Name, Domains: h.Domains, Cluster: h.Cluster}
}
