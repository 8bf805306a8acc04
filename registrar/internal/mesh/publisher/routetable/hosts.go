package routetable

import (
	"slices"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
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

// addTo adds every service to the table: as an entry of the index, or as virtual hosts if it was called.
func (r routedServices) addTo(t *resource.RouteTable, called map[model.ServiceKey]bool) {
	for key, s := range r {
		if r.isIndexed() && !called[key] {
			t.Index = append(t.Index, s.entry)
			continue
		}
		if s.built == nil {
			for _, h := range s.hosts {
				s.built = append(s.built, resource.NewVirtualHost(h))
			}
		}
		t.VirtualHosts = append(t.VirtualHosts, s.built...)
	}
}
