package cache_test

import (
	"strings"
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
)

// runWithOldEnvoy runs a test in which the Envoy with the ID "old" lacks the module, which is a resource's text after "+".
func runWithOldEnvoy(t *testing.T, test func(*mesh)) {
	t.Helper()
	bubbleOf(t, cache.Config{
		Admin:     byID,
		HasModule: func(node *corev3.Node) bool { return node.GetId() != "old" },
		OmitModule: func(m proto.Message) {
			if text, ok := m.(*wrapperspb.StringValue); ok {
				text.Value, _, _ = strings.Cut(text.GetValue(), "+")
			}
		},
	}, test)
}

// Two Envoys of one node each get their own form of a resource, and both acknowledge it. The old Envoy's exit changes
// nothing for the new Envoy, and the old Envoy is not sent its resources again when it reconnects.
func TestOmitModule(t *testing.T) {
	t.Parallel()
	for _, kind := range []cache.Kind{cache.WildcardCluster, cache.Listener} {
		t.Run(kind.String(), func(t *testing.T) {
			runWithOldEnvoy(t, func(m *mesh) {
				m.setResources(kind, "a", "1+module", "b", "1")
				old, closeOld := m.openStream(options{node: "old"})
				m.mustSettle(old.Subscribe(kind.TypeURL()))
				fresh, _ := m.openStream(options{node: "new"})
				m.mustSettle(fresh.Subscribe(kind.TypeURL()))
				m.checkHolds(old, kind, "a", "1", "b", "1")
				m.checkHolds(fresh, kind, "a", "1+module", "b", "1")

				m.setResources(kind, "a", "2+module")
				m.checkOutcome(m.beginAwait(newKey(kind, "a")), "acknowledged")
				m.checkHolds(old, kind, "a", "2", "b", "1")
				m.checkHolds(fresh, kind, "a", "2+module", "b", "1")

				responses := len(fresh.Order())
				closeOld()
				again, _ := m.openStream(options{node: "old"})
				m.mustSettle(again.Resume(kind.TypeURL(), old.State(kind.TypeURL())))
				m.checkResponses(again, 0, kind.String())
				m.checkResponses(fresh, responses)
			})
		})
	}
}

// A cluster that the old Envoy requested is handed over with the module, and a cluster that the new Envoy requested without it.
func TestOmitModuleOnDemand(t *testing.T) {
	t.Parallel()
	runWithOldEnvoy(t, func(m *mesh) {
		old, _ := m.openStream(options{node: "old"})
		oldDemand, _ := m.openStream(options{node: "old", service: cache.OnDemand})
		fresh, _ := m.openStream(options{node: "new"})
		freshDemand, _ := m.openStream(options{node: "new", service: cache.OnDemand})
		m.mustSettle(old.Subscribe(resource.ClusterType))
		m.mustSettle(fresh.Subscribe(resource.ClusterType))
		m.mustSettle(oldDemand.Subscribe(resource.ClusterType, "a"))
		m.mustSettle(freshDemand.Subscribe(resource.ClusterType, "b"))
		m.setInUse("a", "1+module")
		m.setInUse("b", "1+module")
		m.checkHolds(oldDemand, cache.OnDemandCluster, "a", "1")
		m.checkHolds(old, cache.WildcardCluster, "b", "1")
		m.checkHolds(freshDemand, cache.OnDemandCluster, "b", "1+module")
		m.checkHolds(fresh, cache.WildcardCluster, "a", "1+module")
	})
}
