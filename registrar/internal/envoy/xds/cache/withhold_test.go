package cache_test

import (
	"testing"
	"testing/synctest"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
)

// An Envoy keeps its version of a withheld listener, and a new Envoy gets the other listeners but is not complete.
func TestWithheldListener(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		listeners := map[cache.Kind][]cache.Resource{cache.Listener: m.buildResources("changed", "2", "other", "1", "same", "1")}
		m.Apply(cache.Batch{Set: listeners, Withhold: []string{"changed", "same"}})
		old, _ := m.openStream(options{node: "old"})
		m.mustSettle(old.Subscribe(resource.ClusterType))
		m.mustSettle(old.Resume(resource.ListenerType, m.buildResumeState([]string{"*"}, "changed", "1", "same", "1")))
		m.checkHolds(old, cache.Listener, "changed", "1", "other", "1", "same", "1")
		m.checkOutcome(m.beginAwait(newKey(cache.Listener, "same")), "acknowledged")

		fresh, _ := m.openStream(options{node: "new"})
		m.mustSettle(fresh.Subscribe(resource.ClusterType))
		m.mustSettle(fresh.Subscribe(resource.ListenerType))
		m.checkHolds(fresh, cache.Listener, "other", "1")
		m.checkMissing("old: ", "new: the registrar withholds listener/changed: see the registrar's status for the reason")
		same := m.beginAwait(newKey(cache.Listener, "same"))
		m.checkOutcome(same, "pending")

		m.Apply(cache.Batch{Set: listeners})
		synctest.Wait()
		m.checkOutcome(same, "acknowledged")
		m.checkMissing("old: ", "new: ")
		for _, c := range []*xdstest.Client{old, fresh} {
			m.checkHolds(c, cache.Listener, "changed", "2", "other", "1", "same", "1")
		}
	})
}

// An Envoy is not complete before it has accepted its filters, and even a draining Envoy must acknowledge their updates.
func TestExtensionsAreAwaited(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		key := newKey(cache.Extension, "rule")
		m.setResources(cache.Extension, "rule", "1")
		c, _ := m.openStream(options{node: "envoy"})
		m.mustSettle(c.Subscribe(resource.ClusterType))
		m.mustSettle(c.Subscribe(resource.ListenerType))
		c.SetResponder(withholdAll)
		m.mustSettle(c.Subscribe(resource.ExtensionConfigType, "rule"))
		m.checkMissing("envoy: 1 resources of type extension are not acknowledged")
		m.releaseAcks(c, cache.Extension)
		m.checkMissing("envoy: ")

		m.SetDraining("envoy")
		m.setResources(cache.Extension, "rule", "2")
		updated := m.beginAwait(key)
		m.checkOutcome(updated, "pending")
		m.releaseAcks(c, cache.Extension)
		m.checkOutcome(updated, "acknowledged")

		c.SetResponder(func(*discoveryv3.DeltaDiscoveryResponse) reply { return xdstest.Nack("too long") })
		m.setResources(cache.Extension, "rule", "3")
		m.checkMissing("envoy: it rejected extension/rule: too long")
		if r, ok := m.FindRejection(newKey(cache.Extension, "other"), key); !ok || r.Key != key {
			m.Errorf("FindRejection = %v, %t, want a rejection of %s", r, ok, key)
		}
	})
}
