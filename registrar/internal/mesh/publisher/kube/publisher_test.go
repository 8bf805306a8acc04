package kube

import (
	"log/slog"
	"maps"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// memoryDestinations is a destination map for tests that write it from one goroutine.
type memoryDestinations map[netip.AddrPort]model.Destination

func (m memoryDestinations) Update(changes map[netip.AddrPort]model.Destination) error {
	maps.Copy(m, changes)
	return nil
}

func (m memoryDestinations) Replace(all map[netip.AddrPort]model.Destination) error {
	clear(m)
	return m.Update(all)
}

func (m memoryDestinations) Read() (map[netip.AddrPort]model.Destination, error) {
	return maps.Clone(m), nil
}

// newSynced returns a Publisher with a local pod and an empty registry. The tests that need an xDS client are in
// package publisher.
func newSynced(t *testing.T, kernel Destinations) *Publisher {
	t.Helper()
	p, err := New(Config{
		Node: "node1", Destinations: kernel, Cache: cache.New(cache.Config{}), Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	p.SetNamespaces([]string{"shop"}, nil, nil)
	p.SetPod(model.AttachmentKey{}, true)
	p.OnRegistry(registry.Event{Kind: registry.Complete})
	return p
}

// The changes that follow a change of a large Service are published together, and none is lost.
func TestChangesOfLargeServiceArePaced(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		kernel := memoryDestinations{}
		p := newSynced(t, kernel)
		key := model.ServiceKey{Namespace: "shop", Name: "pay"}
		slice := model.EndpointSlice{Key: model.SliceKey{Namespace: "shop", Name: "pay"}, Service: "pay", Ports: []model.ServicePort{{Number: 8080}}}
		for i := range pacedEndpoints {
			a := netip.AddrFrom4([4]byte{10, 2, byte(i / 250), byte(1 + i%250)})
			slice.Endpoints = append(slice.Endpoints, model.SliceEndpoint{Address: a, Pod: model.PodRef{Namespace: "shop", Name: a.String()}, Ready: true})
		}
		p.applyWatched(t.Context(), services.Batch{Slices: []model.EndpointSlice{slice}, Services: []model.KubeService{{
			Key: key, UID: "pay", HasSelector: true, ClusterIPs: []netip.Addr{netip.MustParseAddr("10.96.0.1")}, Ports: []model.ServicePort{{Number: 80}},
		}}})
		p.writeDestinations(t.Context())
		before := len(kernel)
		for _, ep := range slice.Endpoints {
			p.OnRegistry(registry.Event{Kind: registry.Upsert, Endpoint: model.Endpoint{
				UID: ep.Pod.Name, Generation: 1, PodName: ep.Pod.Name, PodUID: "uid", Service: key, Weight: 1,
				Identity:  model.Identity{TrustDomain: "aether.internal", Namespace: "shop", Account: "pay"},
				Addresses: []netip.Addr{ep.Address}, Metadata: map[string]string{model.ServicesKey: "true"},
			}})
		}
		p.writeDestinations(t.Context())
		if len(kernel) != before {
			t.Errorf("%d destinations while changes are collected, want the previous %d", len(kernel), before)
		}
		time.Sleep(pacingInterval)
		synctest.Wait()
		p.writeDestinations(t.Context())
		for _, ep := range slice.Endpoints {
			if got := kernel[netip.AddrPortFrom(ep.Address, 0)]; got != model.ToPod {
				t.Fatalf("%s has destination %v, want %v", ep.Address, got, model.ToPod)
			}
		}
	})
}

// Nothing is remembered about a cluster after its last subscriber has gone.
func TestDroppedClusterIsForgotten(t *testing.T) {
	t.Parallel()
	p := newSynced(t, memoryDestinations{})
	cluster, b := cache.Key{Kind: cache.OnDemandCluster, Name: "service|tcp|10.96.0.1:80"}, batch.New(p.log)
	p.clusters.addTombstone(b, cluster.Name)
	p.clusters.set(b, cluster, resource.Tombstone(cluster.Name))
	for _, key := range listAssignmentKeys(cluster.Name) {
		p.clusters.set(b, key, resource.Endpoints(resource.LoadAssignment{Name: key.Name}))
	}
	b.ApplyTo(p.cache)
	p.OnDemand(cache.Demand{Dropped: []cache.Key{cluster}})
	if c := p.clusters; len(c.cached)+len(c.tombstones) > 0 {
		t.Errorf("cached %v, tombstones %v", c.cached, c.tombstones)
	}
}

// ADD waits for the Publisher's lock, so the ports that nobody calls must cost little. It is not parallel, because it counts
// allocations.
func TestUncalledPortsAreCheap(t *testing.T) {
	p := newSynced(t, memoryDestinations{})
	ports := make([]services.Port, 1000)
	for i := range ports {
		ports[i] = services.Port{Service: model.ServiceKey{Namespace: "shop", Name: "pay"}, At: netip.AddrPortFrom(netip.MustParseAddr("10.96.0.1"), uint16(1+i))}
	}
	p.clusters.publish(services.Changes{}, true)
	if got := testing.AllocsPerRun(1, func() { p.clusters.publish(services.Changes{Ports: ports}, true) }) / float64(len(ports)); got > 15 {
		t.Errorf("%.0f allocations for each port", got)
	}
}
