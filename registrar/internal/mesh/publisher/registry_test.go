package publisher

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"sync"
	"testing"

	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A late update of a deleted pod does not bring it back into Envoy's load assignment, whether the deletion came
// after the pod's record or before it. An update with a newer generation does.
func TestDeletedStaysDeleted(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, _ := f.connectEnvoy(t, nil)
	table := registry.NewTable()
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { _ = table.Watch(ctx, f.OnRegistry) })
	defer wg.Wait()
	defer cancel()
	upsert := func(uid, ip string, generation uint64, want error) {
		t.Helper()
		if err := table.Upsert(model.Endpoint{
			UID: uid, Generation: generation, Service: model.ServiceKey{Namespace: "default", Name: "payments"},
			Identity:  model.Identity{TrustDomain: domain, Namespace: "default", Account: "payments"},
			Addresses: []netip.Addr{netip.MustParseAddr(ip)}, Default: 8080, Weight: 1,
			Ports: []model.PortStatus{{Number: 8080, Protocol: port.HTTP, Health: model.Healthy}},
		}); !errors.Is(err, want) {
			t.Errorf("%s at generation %d: %v, want %v", uid, generation, err, want)
		}
	}
	name := "payments." + domain
	must(t, ads.Subscribe(resourcev3.EndpointType, name))
	want := func(what string, ips ...string) {
		t.Helper()
		waitFor(t, ads, resourcev3.EndpointType, what, func(st *xdstest.State) bool { return slices.Equal(endpointHosts(st, name), ips) })
	}
	upsert("a", "10.1.0.2", 5, nil)
	want("the pod", "10.1.0.2")
	must(t, table.Delete("a", 6))
	must(t, table.Delete("b", 3)) // before its record
	upsert("a", "10.1.0.2", 6, registry.ErrStale)
	upsert("a", "10.1.0.2", 5, registry.ErrStale)
	upsert("b", "10.1.0.3", 3, registry.ErrStale)
	upsert("c", "10.1.0.4", 1, nil)
	want("only the pod that was not deleted", "10.1.0.4")
	upsert("a", "10.1.0.2", 7, nil)
	want("the pod that was created again", "10.1.0.2", "10.1.0.4")
}
