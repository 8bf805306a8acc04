package cache_test

import (
	"testing"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
)

// checkMissing checks what each connected Envoy has not acknowledged, with the newest Envoy last.
func (m *mesh) checkMissing(want ...string) {
	m.Helper()
	var got []string
	for _, e := range m.Envoys() {
		got = append(got, e.Admin+": "+e.Missing)
	}
	if diff := cmp.Diff(want, got); diff != "" {
		m.Errorf("Envoys (-want +got):\n%s", diff)
	}
}

// byID uses the node ID as the admin socket path.
func byID(node *corev3.Node) string { return node.GetId() }

// Two Envoys on one node are distinguished by their admin sockets, and each has its own state.
func TestEnvoys(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		m.setResources(cache.WildcardCluster, "app", "1")
		m.setResources(cache.Listener, "in", "1")
		old, _ := m.openStream(options{node: "old"})
		m.mustSettle(old.Subscribe(resource.ClusterType))
		m.checkMissing("old: it has not requested resources of type listener")
		m.mustSettle(old.Subscribe(resource.ListenerType))
		m.checkMissing("old: ")
		fresh, closeFresh := m.openStream(options{node: "new", respond: withholdAll})
		m.mustSettle(fresh.Subscribe(resource.ClusterType))
		m.mustSettle(fresh.Subscribe(resource.ListenerType))
		m.checkMissing("old: ", "new: 1 resources of type cluster are not acknowledged")
		m.releaseAcks(fresh, cache.WildcardCluster)
		m.checkMissing("old: ", "new: 1 resources of type listener are not acknowledged")
		m.releaseAcks(fresh, cache.Listener)
		m.checkMissing("old: ", "new: ")
		closeFresh()
		m.checkMissing("old: ")
	})
}

// Nothing waits until a draining Envoy has a new listener or its secrets, which it will never
// ask for. It still has to acknowledge clusters and load assignments.
func TestSetDraining(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		old, _ := m.openStream(options{node: "old"})
		fresh, _ := m.openStream(options{node: "new"})
		for _, typeURL := range []string{resource.ClusterType, resource.ListenerType} {
			m.mustSettle(old.Subscribe(typeURL))
			m.mustSettle(fresh.Subscribe(typeURL))
		}
		m.mustSettle(fresh.Subscribe(resource.SecretType, "svid"))
		old.SetResponder(withholdAll)
		m.setResources(cache.Listener, "in", "1")
		m.setResources(cache.Secret, "svid", "1")
		m.setResources(cache.WildcardCluster, "app", "1")
		listener := m.beginAwait(newKey(cache.Listener, "in"))
		cluster := m.beginAwait(newKey(cache.WildcardCluster, "app"))
		secret := &outcome{}
		m.AwaitSubscribed([]cache.Key{newKey(cache.Secret, "svid")}, secret.add)
		m.checkOutcome(listener, "pending")
		m.checkOutcome(secret, "pending")
		m.SetDraining("old")
		m.checkOutcome(listener, "acknowledged")
		m.checkOutcome(secret, "acknowledged")
		m.checkOutcome(cluster, "pending")
	})
}

// connectBehindEnvoy connects two Envoys. It returns the Envoy that rejects the cluster "app", and a function
// that disconnects the other Envoy.
func (m *mesh) connectBehindEnvoy() (fresh *xdstest.Client, closeOld func()) {
	m.Helper()
	m.setResources(cache.WildcardCluster, "app", "1")
	m.setResources(cache.Listener, "in", "1")
	old, closeOld := m.openStream(options{node: "old"})
	fresh, _ = m.openStream(options{node: "new", respond: m.rejectResource("app", "1", byName)})
	for _, typeURL := range []string{resource.ClusterType, resource.ListenerType} {
		m.mustSettle(old.Subscribe(typeURL))
		m.mustSettle(fresh.Subscribe(typeURL))
	}
	return fresh, closeOld
}

// If one Envoy rejects what another accepts, nothing waits for it, and pods start with the other Envoy. To keep
// pods from using it, it gets no listeners until it is the only Envoy.
func TestBehind(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		fresh, closeOld := m.connectBehindEnvoy()
		m.checkMissing("old: ", "new: it rejected cluster/app: "+byName("app"))
		m.setResources(cache.WildcardCluster, "late", "1")
		m.setResources(cache.Listener, "late", "1")
		m.checkOutcome(m.beginAwait(newKey(cache.WildcardCluster, "late"), newKey(cache.Listener, "late")), "acknowledged")
		m.checkHolds(fresh, cache.Listener)
		closeOld()
		m.checkHolds(fresh, cache.Listener, "in", "1", "late", "1")
		m.checkOutcome(m.beginAwait(newKey(cache.WildcardCluster, "app")), "rejected cluster/app ("+byName("app")+")")
	})
}

// A resource that such an Envoy rejected can be removed although the Envoy has no listeners yet. It then
// receives its listeners.
func TestBehindUntilRemoval(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		fresh, _ := m.connectBehindEnvoy()
		m.checkHolds(fresh, cache.Listener)
		m.removeKeys(newKey(cache.WildcardCluster, "app"))
		m.checkHolds(fresh, cache.Listener, "in", "1")
	})
}

// The same applies if Envoy unsubscribes from the rejected resource.
func TestBehindUntilUnsubscribed(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		m.setResources(cache.Secret, "s", "1", "t", "1")
		m.setResources(cache.Listener, "in", "1")
		old, _ := m.openStream(options{node: "old"})
		fresh, _ := m.openStream(options{node: "new", respond: func(resp *discoveryv3.DeltaDiscoveryResponse) reply {
			if resp.GetTypeUrl() == resource.SecretType {
				return xdstest.Nack(byDecoding(""))
			}
			return ackReply()
		}})
		m.mustSettle(old.Subscribe(resource.ListenerType))
		m.mustSettle(fresh.Subscribe(resource.SecretType, "s", "t"))
		m.mustSettle(fresh.Subscribe(resource.ClusterType))
		m.mustSettle(fresh.Subscribe(resource.ListenerType))
		m.checkHolds(fresh, cache.Listener)
		m.mustSettle(fresh.Unsubscribe(resource.SecretType, "s", "t"))
		m.checkHolds(fresh, cache.Listener, "in", "1")
	})
}

// An Envoy that has listeners serves traffic, so awaits wait for it whatever it rejects.
func TestRejectingWithListeners(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		m.setResources(cache.WildcardCluster, "app", "1")
		m.setResources(cache.Listener, "in", "1")
		other, _ := m.openStream(options{node: "other"})
		serving, _ := m.openStream(options{node: "serving", respond: m.rejectResource("app", "2", byName)})
		for _, typeURL := range []string{resource.ClusterType, resource.ListenerType} {
			m.mustSettle(other.Subscribe(typeURL))
			m.mustSettle(serving.Subscribe(typeURL))
		}
		m.setResources(cache.WildcardCluster, "app", "2")
		m.checkOutcome(m.beginAwait(newKey(cache.WildcardCluster, "app")), "rejected cluster/app ("+byName("app")+")")
		m.setResources(cache.Listener, "late", "1")
		m.checkHolds(serving, cache.Listener, "in", "1", "late", "1")
	})
}
