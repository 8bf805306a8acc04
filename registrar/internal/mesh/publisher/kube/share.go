package kube

import (
	"maps"
	"math"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// claimMemory updates the claims of the clusters in isWanted, and returns all clusters that are now refused or no longer refused.
func (c *clusterTable) claimMemory(isWanted map[string]bool) (changed []string) {
	sizes := map[model.ServiceKey]int{} // a Service can have thousands of ports, and HasStickyPort looks at each endpoint
	for _, name := range slices.Sorted(maps.Keys(isWanted)) {
		if !isWanted[name] { // measureCluster searches all of the Service's ports
			c.removeClaim(name)
			continue
		}
		key, endpoints, ok := c.measureCluster(name)
		if !ok {
			c.removeClaim(name)
			continue
		}
		if sizes[key] == 0 {
			sizes[key] = resource.EstimateKubeCluster(endpoints)
			if c.engine.HasStickyPort(key) { // the budget has one size for all clusters of a Service
				sizes[key] += resource.EstimateStickyTable(endpoints)
			}
		}
		c.budget.Set(name, key, sizes[key])
	}
	changed = c.budget.Divide(c.chooseTotal())
	c.redirected = append(c.redirected, changed...)
	return changed
}

func (c *clusterTable) removeClaim(name string) {
	if c.budget.IsRefused(name) {
		c.redirected = append(c.redirected, name)
	}
	c.budget.Remove(name)
}

// measureCluster returns a cluster's Service, and how many endpoints it has at most.
func (c *clusterTable) measureCluster(name string) (key model.ServiceKey, endpoints int, ok bool) {
	b, ok := resource.ParseKubeBackend(name)
	if _, at, isDialed := resource.ParseKubeCluster(name); isDialed {
		b.Service, ok = c.engine.FindService(at.Addr())
		b.Port = at.Port()
	}
	if ok {
		endpoints, ok = c.engine.CountEndpoints(b.Service, b.Port)
	}
	return b.Service, endpoints, ok
}

// chooseTotal returns the memory for all clusters, which is half of the heap limit. While no Envoy is connected, the previous
// limit stays.
func (c *clusterTable) chooseTotal() int {
	if nodes := c.cache.ListNodes(); len(nodes) > 0 {
		c.heapLimit = resource.LargestHeapLimit(nodes)
	}
	if c.heapLimit == 0 {
		return math.MaxInt
	}
	return int(c.heapLimit / 2)
}

// refuseCluster makes the calls fail that have reached Envoy. It displaces no tombstone, because each renewal of a large Service
// would otherwise make Envoy build one for every refused port.
func (c *clusterTable) refuseCluster(b *batch.Batch, key cache.Key) {
	if c.hasTombstone(key.Name) || len(c.tombstones) < MaxTombstones {
		c.addTombstone(b, key.Name)
	} else {
		c.remove(b, key)
	}
}

// closeRefused changes the entries of the ports whose cluster is refused, so that the kernel refuses new connections. Envoy
// would let them wait for a removed cluster.
func (c *clusterTable) closeRefused(entries map[netip.AddrPort]model.Destination) {
	if !c.budget.HasRefused() {
		return
	}
	classes := map[model.Destination]port.Class{model.ToServiceHTTP: port.ClassHTTP, model.ToServiceTCP: port.ClassTCP}
	for at, destination := range entries {
		if class, ok := classes[destination]; ok && c.budget.IsRefused(resource.KubeClusterName(class, at)) {
			entries[at] = model.Refused
		}
	}
}

// takeRedirected returns the engine's entries for the ports that closeRefused treats differently since the last call.
func (c *clusterTable) takeRedirected() map[netip.AddrPort]model.Destination {
	entries := map[netip.AddrPort]model.Destination{}
	for _, name := range c.redirected {
		if _, at, ok := resource.ParseKubeCluster(name); ok {
			entries[at] = c.engine.FindDestination(at)
		}
	}
	c.redirected = nil
	return entries
}
