package publisher

import (
	"context"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/envoyproxy/go-control-plane/pkg/server/delta/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/routetable"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func numberedHost(number int) string { return fmt.Sprintf("service-%d.shop.%s", number, domain) }

// addNumberedServices publishes a pod with three HTTP ports for each number in [from, to).
func (f *fixture) addNumberedServices(from, to int) {
	for number := from; number < to; number++ {
		f.nextGen++
		name := fmt.Sprint("service-", number)
		ep := model.Endpoint{
			UID: name, Generation: f.nextGen, PodName: name, Service: model.ServiceKey{Namespace: "shop", Name: name},
			Identity:  model.Identity{TrustDomain: domain, Namespace: "shop", Account: name},
			Addresses: []netip.Addr{netip.AddrFrom4([4]byte{10, 2, byte(number >> 8), byte(number)})}, Default: 8080, Weight: 1,
		}
		for _, n := range []uint16{8080, 8081, 9090} {
			ep.Ports = append(ep.Ports, model.PortStatus{Number: n, Protocol: port.HTTP, Health: model.Healthy})
		}
		f.OnRegistry(registry.Event{Kind: registry.Upsert, UID: name, Generation: f.nextGen, Endpoint: ep})
	}
}

func tableBytes(st *xdstest.State) string {
	return string(st.Resources[resource.RoutesName].Body.GetValue())
}

// In a large mesh, only the services that the node calls or declares as upstreams have virtual hosts. Each other
// service adds one short line to the table.
func TestLargeMeshUsesIndex(t *testing.T) {
	t.Parallel()
	const services = routetable.MaxUnindexedServices + 1
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	awaitHosts := func(what string, want int) {
		t.Helper()
		waitFor(t, ads, resourcev3.RouteType, what, func(st *xdstest.State) bool {
			got := 0
			for name := range getRoutes(st) {
				if strings.HasSuffix(name, ":8080") {
					got++
				}
			}
			return got == want
		})
	}
	f.addNumberedServices(0, services-1)
	awaitHosts("virtual hosts for all services of a small mesh", services-1)
	f.addNumberedServices(services-1, services)
	awaitHosts("no virtual hosts in a large mesh", 0)
	table := tableBytes(ads.State(resourcev3.RouteType))
	if line := "\n" + numberedHost(7) + " :*= :8080=~ :8081=~:8081 :9090=~:9090 =~\n"; !strings.Contains(table, line) {
		t.Errorf("the index lacks the line %q", line)
	}
	if limit := 12_000 + 80*services; len(table) > limit {
		t.Errorf("the table has %d bytes, want at most %d", len(table), limit)
	}

	must(t, odcds.Subscribe(resourcev3.ClusterType, numberedHost(1)+":7777", numberedHost(2)+":9090"))
	awaitHosts("virtual hosts for the called service", 1)
	pod := clientPod("c1")
	pod.Upstreams = []string{"service-3.shop"}
	f.AddPod(pod)
	awaitHosts("virtual hosts for the upstream", 2)
	routes := getRoutes(ads.State(resourcev3.RouteType))
	for _, host := range []string{numberedHost(2), numberedHost(3)} {
		if routes[host+":8080"] != host {
			t.Errorf("%s has no virtual host: %v", host, routes)
		}
	}
}

// connectSlowEnvoy connects a client, inside a synctest bubble, that takes this long to acknowledge a route table.
func (f *fixture) connectSlowEnvoy(t *testing.T, perTable time.Duration) *xdstest.Client {
	t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	stream := xdstest.Pipe(ctx, func(s xdstest.ServerStream) error {
		st := f.cache.Open(cache.StreamParams{Service: cache.ADS})
		defer st.Close()
		return delta.NewServer(s.Context(), st, st).DeltaStreamHandler(s, resourcev3.AnyType)
	})
	ads := xdstest.New(stream, xdstest.Options{
		Node: &corev3.Node{Id: "node1", UserAgentName: "envoy"},
		Responder: func(r *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
			if r.GetTypeUrl() == resourcev3.RouteType {
				return xdstest.Withhold()
			}
			return xdstest.Ack()
		},
	})
	done := make(chan struct{})
	go func() {
		defer close(done)
		for ads.WaitFor(ctx, resourcev3.RouteType, func(st *xdstest.State) bool { return st.Withheld > 0 }) == nil {
			time.Sleep(perTable)
			if ads.Release(resourcev3.RouteType) != nil {
				return
			}
		}
	}()
	t.Cleanup(func() {
		cancel()
		<-ads.Done()
		<-done
	})
	must(t, ads.Subscribe(resourcev3.ClusterType))
	must(t, ads.Subscribe(resourcev3.ListenerType))
	must(t, ads.Subscribe(resourcev3.RouteType, resource.RoutesName))
	return ads
}

// A stream of new services shares tables according to Envoy's time for each, and no name resolves before Envoy has
// it. A single new service does not wait.
func TestTablesFollowEnvoysPace(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const perTable, interval, added = 25 * time.Millisecond, 50 * time.Millisecond, 100
		f := startSimulated(t)
		next := routetable.MaxUnindexedServices + 1
		f.addNumberedServices(0, next)
		synctest.Wait()
		f.cache.Release()
		ads := f.connectSlowEnvoy(t, perTable)
		isPublished := func(number int) bool {
			synctest.Wait()
			f.names.mu.Lock()
			defer f.names.mu.Unlock()
			_, ok := f.names.last[numberedHost(number)]
			return ok
		}
		time.Sleep(time.Minute)
		before := ads.State(resourcev3.RouteType).Received[resource.RoutesName]
		for range added {
			f.addNumberedServices(next, next+1)
			time.Sleep(interval)
			if isPublished(next) && !strings.Contains(tableBytes(ads.State(resourcev3.RouteType)), numberedHost(next)) {
				t.Fatalf("%s resolves before Envoy has it", numberedHost(next))
			}
			next++
		}
		if !isPublished(next - added/2) {
			t.Error("names do not resolve while services keep arriving")
		}
		time.Sleep(time.Minute)
		limit := int((added*interval+routetable.Burst)/(routetable.DelayFactor*perTable)) + 2
		if got := ads.State(resourcev3.RouteType).Received[resource.RoutesName] - before; got > limit || !isPublished(next-1) {
			t.Errorf("%d new services took %d tables, want at most %d; the last name resolves: %t", added, got, limit, isPublished(next-1))
		}
		f.addNumberedServices(next, next+1)
		time.Sleep(perTable)
		if !isPublished(next) {
			t.Error("a single new service waits for more than one table")
		}
	})
}
