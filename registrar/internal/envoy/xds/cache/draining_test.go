package cache_test

import (
	"testing"
	"time"

	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
)

// runWithDraining runs test with a draining Envoy that has the listener "in", and with its successor.
func runWithDraining(t *testing.T, test func(m *mesh, old, fresh *xdstest.Client)) {
	t.Helper()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		m.setResources(cache.Listener, "in", "1")
		old, _ := m.resumeEnvoy("old")
		fresh, _ := m.resumeEnvoy("new")
		m.SetDraining("old")
		test(m, old, fresh)
	})
}

func TestDrainingEnvoyGetsOnlyRemovalsOfListeners(t *testing.T) {
	t.Parallel()
	runWithDraining(t, func(m *mesh, old, _ *xdstest.Client) {
		from := len(old.Order())
		m.setResources(cache.Listener, "in", "2", "late", "1")
		m.removeKeys(newKey(cache.Listener, "in"), newKey(cache.Listener, "late"))
		m.checkResponses(old, from, "listener -in")
	})
}

// A draining Envoy never requests the route table of a new listener.
func TestDrainingEnvoyNeedNotSubscribe(t *testing.T) {
	t.Parallel()
	runWithDraining(t, func(m *mesh, _, fresh *xdstest.Client) {
		m.setResources(cache.Route, "peer", "1")
		m.mustSettle(fresh.Subscribe(resource.RouteType, "peer"))
		m.mustSettle(m.Check([]cache.Key{newKey(cache.Route, "peer")}, true))
	})
}

func TestDrainingEnvoyMayReject(t *testing.T) {
	t.Parallel()
	runWithDraining(t, func(m *mesh, old, _ *xdstest.Client) {
		old.SetResponder(m.rejectResource("app", "1", byName))
		m.setResources(cache.WildcardCluster, "app", "1")
		m.checkOutcome(m.beginAwait(newKey(cache.WildcardCluster, "app")), "acknowledged")
	})
}

// A draining Envoy that hangs delays only the first await, on either of its streams.
func TestDrainingEnvoyMayHang(t *testing.T) {
	t.Parallel()
	for kind, want := range map[cache.Kind]string{cache.WildcardCluster: "acknowledged", cache.OnDemandCluster: "acknowledged unsubscribed on-demand-cluster/app"} {
		runWithDraining(t, func(m *mesh, old, _ *xdstest.Client) {
			if kind == cache.OnDemandCluster {
				old, _ = m.openStream(options{node: "old", service: cache.OnDemand})
				m.mustSettle(old.Subscribe(resource.ClusterType, "app"))
			}
			old.SetResponder(withholdAll)
			m.setResources(kind, "app", "1")
			first := m.beginAwait(newKey(kind, "app"))
			m.checkOutcome(first, "pending")
			time.Sleep(2 * time.Second)
			m.checkOutcome(first, want)
			m.setResources(kind, "app", "2")
			m.checkOutcome(m.beginAwait(newKey(kind, "app")), want)
		})
	}
}
