package kube

import (
	"net/netip"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// addHeadless adds mesh pods in 10.subnet.0.0/24 with a headless Service, and returns their HTTP ports.
func addHeadless(t *testing.T, p *Publisher, namespace string, subnet, pods byte) (out []netip.AddrPort) {
	t.Helper()
	key, ports := model.ServiceKey{Namespace: namespace, Name: "db"}, []model.ServicePort{{Name: "http", Number: 8080}}
	slice := model.EndpointSlice{Key: model.SliceKey{Namespace: namespace, Name: key.Name}, Service: key.Name, Headless: true, Ports: ports}
	for i := range pods {
		ip := netip.AddrFrom4([4]byte{10, subnet, 0, 1 + i})
		slice.Endpoints, out = append(slice.Endpoints, model.SliceEndpoint{Address: ip}), append(out, netip.AddrPortFrom(ip, 8080))
		p.OnRegistry(registry.Event{Kind: registry.Upsert, Endpoint: model.Endpoint{
			UID: ip.String(), Generation: 1, PodName: ip.String(), PodUID: "uid", Service: key, Weight: 1,
			Identity:  model.Identity{TrustDomain: "aether.internal", Namespace: namespace, Account: "db"},
			Addresses: []netip.Addr{ip}, Metadata: map[string]string{model.ServicesKey: "true"},
		}})
	}
	p.applyWatched(t.Context(), services.Batch{Services: []model.KubeService{{Key: key, Ports: ports}}, Slices: []model.EndpointSlice{slice}})
	return out
}

// A namespace whose called pods fill Envoy's memory keeps those ports as HTTP, and its other ports become raw TCP instead of being
// refused. Another namespace loses nothing, and the ports return when there is room.
func TestPodClustersHaveShares(t *testing.T) {
	t.Parallel()
	const room = 4
	kernel := memoryDestinations{}
	p := newSynced(t, kernel)
	p.SetNamespaces([]string{"ops", "shop"}, nil, nil)
	p.clusters.trustDomain, p.clusters.pods.shares = "aether.internal", model.SharesEnforce
	p.clusters.heapLimit = uint64(2 * podClustersDivisor * room * resource.EstimateKubeCluster(1))
	scraped, others := addHeadless(t, p, "ops", 1, room+1), addHeadless(t, p, "shop", 2, 1)
	var called []cache.Key
	for _, at := range scraped[:room] {
		key := cache.Key{Kind: cache.OnDemandCluster, Name: resource.KubeClusterName(port.ClassHTTP, at)}
		p.clusters.cached[key], called = struct{}{}, append(called, key) // in the place of a subscriber
	}
	check := func(uncalled model.Destination, excesses int) {
		t.Helper()
		p.writeDestinations(t.Context())
		if kernel[scraped[0]] != model.ToServiceHTTP || kernel[others[0]] != model.ToServiceHTTP || kernel[scraped[room]] != uncalled {
			t.Errorf("destinations %v, want %v at %s and HTTP at the others", kernel, uncalled, scraped[room])
		}
		if view, _ := p.LookupAddress(scraped[room].Addr()); view.Ports[0].IsHTTP() != (uncalled == model.ToServiceHTTP) {
			t.Errorf("the tools see %+v", view.Ports)
		}
		if got := p.ListExcesses(); len(got) != excesses || excesses > 0 && got[0].Namespace != "ops" {
			t.Errorf("excesses: %+v", got)
		}
	}
	check(model.ToServiceHTTP, 0)
	p.OnDemand(cache.Demand{Wanted: called})
	check(model.NotCaptured, 1)
	p.OnDemand(cache.Demand{Dropped: called[1:2]})
	check(model.ToServiceHTTP, 0)
}

// A client reconnects as soon as it is reset. While the kernel still captures the port as HTTP, Envoy would accept that connection,
// and nothing would close it again.
func TestDepartureWaitsForDestinationMap(t *testing.T) {
	t.Parallel()
	kernel := memoryDestinations{}
	p := newSynced(t, kernel)
	p.cache.Release()
	at := addHeadless(t, p, "shop", 1, 1)[0]
	p.writeDestinations(t.Context())
	p.OnRegistry(registry.Event{Kind: registry.Delete, UID: at.Addr().String()})
	if got, _ := p.ListDepartures(); len(got) > 0 || kernel[at] != model.ToServiceHTTP {
		t.Errorf("before the write: departures %v, destinations %v", got, kernel)
	}
	p.cfg.Destinations = watchedDestinations{kernel, func() {
		if got, _ := p.ListDepartures(); len(got) > 0 {
			t.Errorf("during the write: departures %v", got)
		}
	}}
	p.writeDestinations(t.Context())
	if got, _ := p.ListDepartures(); len(got) != 1 || kernel[at] != model.NotCaptured {
		t.Errorf("after the write: departures %v, destinations %v", got, kernel)
	}
}

// watchedDestinations calls a function before each update.
type watchedDestinations struct {
	memoryDestinations

	before func()
}

func (d watchedDestinations) Update(changes map[netip.AddrPort]model.Destination) error {
	d.before()
	return d.memoryDestinations.Update(changes)
}

// A pod that takes over an address inherits no observations, although the address stays in the destination map.
func TestTakeoverDropsObservations(t *testing.T) {
	t.Parallel()
	p := newSynced(t, memoryDestinations{})
	p.cache.Release()
	var dropped []netip.AddrPort
	p.cfg.DropObservations = func(vacated []netip.AddrPort) { dropped = append(dropped, vacated...) }
	ip := netip.MustParseAddr("10.1.0.1")
	add := func(uid string) registry.Event {
		return registry.Event{Kind: registry.Upsert, Endpoint: model.Endpoint{
			UID: uid, Generation: 1, PodName: uid, PodUID: uid, Weight: 1,
			Identity:  model.Identity{TrustDomain: "aether.internal", Namespace: "shop", Account: "db"},
			Addresses: []netip.Addr{ip}, Metadata: map[string]string{model.ServicesKey: "true"},
		}}
	}
	remove := func(uid string) registry.Event { return registry.Event{Kind: registry.Delete, UID: uid} }
	for _, step := range []struct {
		what   string
		events []registry.Event
		drops  bool
	}{
		{"the first pod", []registry.Event{add("a")}, false},
		{"its record again", []registry.Event{add("a")}, false},
		{"a second record for the address", []registry.Event{add("b")}, true},
		{"the late deletion of the first", []registry.Event{remove("a")}, false},
		{"a replacement between two writes", []registry.Event{remove("b"), add("c")}, true},
		{"a deletion, which the write handles", []registry.Event{remove("c")}, false},
	} {
		dropped = nil
		for _, event := range step.events {
			p.OnRegistry(event)
		}
		p.writeDestinations(t.Context())
		if slices.Contains(dropped, netip.AddrPortFrom(ip, 0)) != step.drops {
			t.Errorf("%s: dropped %v", step.what, dropped)
		}
	}
}
