package publisher

import (
	"fmt"
	"net/netip"
	"runtime"
	"testing"

	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// At startup the registry delivers all services together. The cost of the pods' upstreams must not grow with the
// number of services, or a node with 10,000 services would wait 20 s for its registrar.
func TestStartWithManyUpstreams(t *testing.T) {
	const services = 1000
	allocations := func(pods int) uint64 {
		f, stop := startUnsynced(t, t.TempDir()+"/xds.sock")
		defer stop()
		for i := range services {
			name := fmt.Sprint("s", i)
			f.OnRegistry(registry.Event{Kind: registry.Upsert, UID: name, Generation: 1, Endpoint: model.Endpoint{
				UID: name, Generation: 1, Service: model.ServiceKey{Namespace: "default", Name: name},
				Identity:  model.Identity{TrustDomain: domain, Namespace: "default", Account: name},
				Addresses: []netip.Addr{netip.AddrFrom4([4]byte{10, 2, byte(i >> 8), byte(i)})}, Default: 8080, Weight: 1,
				Ports: []model.PortStatus{{Number: 8080, Protocol: port.HTTP, Health: model.Healthy}},
			}})
		}
		for i := range pods {
			f.AddPod(clientPod(fmt.Sprint("c", i), "s1", "s2", "s3", "s4", "s5", "s6", "s7", "s8"))
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		f.OnRegistry(registry.Event{Kind: registry.Complete})
		must(t, f.AwaitProjected(t.Context(), nil))
		runtime.ReadMemStats(&after)
		return after.Mallocs - before.Mallocs
	}
	if none, many := allocations(0), allocations(50); many > 2*none {
		t.Errorf("%d allocations with upstreams, %d without", many, none)
	}
}

// At startup the names do not wait for Envoy, which gets no response until they are published. Pods can be added
// and deleted only after that.
func TestStartWithEnvoy(t *testing.T) {
	t.Parallel()
	path := t.TempDir() + "/xds.sock"
	f, _ := startUnsynced(t, path)
	f.dialXDS(t, path)
	ads, _ := f.connectEnvoy(t, nil)
	for !f.cache.Subscribed(cache.Key{Kind: cache.Route, Name: resource.RoutesName}) {
		runtime.Gosched()
	}
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	f.OnRegistry(registry.Event{Kind: registry.Complete})
	f.names.waitFor(t, "payments.aether.internal")
	must(t, f.AwaitProjected(t.Context(), nil))
	if waited := f.log.linesContaining("before Envoy has their routes"); len(waited) > 0 {
		t.Errorf("the names waited for Envoy: %s", waited)
	}
	f.cache.Release()
	waitFor(t, ads, resourcev3.RouteType, "the routes", hasResource(resource.RoutesName))
}
