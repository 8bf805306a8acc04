package cache_test

import (
	"testing"
	"testing/synctest"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
)

// setInUse applies an on-demand cluster with its load assignment, to be handed over.
func (m *mesh) setInUse(name, text string) {
	m.Helper()
	m.Apply(cache.Batch{HandOver: []string{name}, Set: map[cache.Kind][]cache.Resource{
		cache.OnDemandCluster: m.buildResources(name, text), cache.Endpoints: m.buildResources(name, text),
	}})
	synctest.Wait()
}

// connectProxy connects the streams of one of several Envoys and requests the given clusters.
func (m *mesh) connectProxy(name string, asked ...string) (ads *xdstest.Client, closeBoth func()) {
	m.Helper()
	od, closeOnDemand := m.openStream(options{node: "n1", peer: name, service: cache.OnDemand})
	if len(asked) > 0 {
		m.mustSettle(od.Subscribe(resource.ClusterType, asked...))
	}
	ads, closeADS := m.openStream(options{node: "n1", peer: name})
	return ads, func() { closeADS(); closeOnDemand() }
}

// An Envoy that starts next to another receives the clusters that the old Envoy requested, except tombstones,
// before its listeners. It keeps them after the old Envoy exits, and passes them on to the next Envoy.
func TestHandOver(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.WildcardCluster, "app", "1")
		m.setResources(cache.Listener, "in", "1")
		old, closeOld := m.connectProxy("old", "a", "unknown")
		m.mustSettle(old.Subscribe(resource.ClusterType))
		m.checkDemand("+on-demand-cluster/a", "+on-demand-cluster/unknown")
		m.setInUse("a", "1")
		m.setResources(cache.OnDemandCluster, "unknown", "tombstone")
		m.checkHolds(old, cache.WildcardCluster, "app", "1")

		fresh, closeFresh := m.connectProxy("new")
		fresh.SetResponder(withholdAll)
		m.mustSettle(fresh.Subscribe(resource.ClusterType))
		m.mustSettle(fresh.Subscribe(resource.ListenerType))
		m.mustSettle(fresh.Subscribe(resource.EndpointType, "a"))
		m.checkResponses(fresh, 0, "cluster +a +app", "endpoints +a")
		m.releaseAcks(fresh, cache.WildcardCluster)
		m.releaseAcks(fresh, cache.Endpoints)
		m.checkResponses(fresh, 2, "listener +in")
		fresh.SetResponder(func(*discoveryv3.DeltaDiscoveryResponse) reply { return ackReply() })
		m.releaseAcks(fresh, cache.Listener)

		closeOld()
		m.checkDemand("-on-demand-cluster/unknown")
		m.setInUse("a", "2")
		m.checkResponses(fresh, 3, "cluster +a", "endpoints +a")
		next, _ := m.connectProxy("next")
		m.mustSettle(next.Subscribe(resource.ClusterType))
		m.checkHolds(next, cache.WildcardCluster, "a", "2", "app", "1")
		closeFresh()
		m.checkDemand("-endpoints/a")
	})
}

// The same applies to clusters that an Envoy requests while another Envoy is connected, in whatever order they
// connect. An Envoy does not receive by wildcard what it requested itself, and a draining Envoy receives
// nothing more.
func TestHandOverLater(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{Admin: byID}, func(m *mesh) {
		open := func(name string) (ads, od *xdstest.Client) {
			ads, _ = m.openStream(options{node: name})
			od, _ = m.openStream(options{node: name, service: cache.OnDemand})
			m.mustSettle(ads.Subscribe(resource.ClusterType))
			return ads, od
		}
		old, oldDemand := open("old")
		fresh, freshDemand := open("new")
		m.mustSettle(oldDemand.Subscribe(resource.ClusterType, "a"))
		m.setInUse("a", "1")
		m.checkHolds(fresh, cache.WildcardCluster, "a", "1")
		m.checkHolds(old, cache.WildcardCluster)
		m.SetDraining("old")
		m.mustSettle(freshDemand.Subscribe(resource.ClusterType, "b"))
		m.setInUse("b", "1")
		m.checkHolds(fresh, cache.WildcardCluster, "a", "1")
		m.checkHolds(old, cache.WildcardCluster)
	})
}

// An Envoy whose on-demand stream was briefly disconnected has its clusters from both streams. Their load
// assignments do not wait for the second copy, because without them Envoy would not acknowledge the clusters
// that precede it.
func TestHandOverWhileStreamIsAway(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.connectProxy("other", "a")
		m.setInUse("a", "1")
		ads, _ := m.openStream(options{node: "n1", peer: "this"})
		m.mustSettle(ads.Subscribe(resource.ClusterType))
		m.mustSettle(ads.Subscribe(resource.EndpointType, "a"))
		od, _ := m.openStream(options{node: "n1", peer: "this", service: cache.OnDemand})
		m.mustSettle(od.Resume(resource.ClusterType, m.buildResumeState([]string{"a"}, "a", "1")))
		ads.SetResponder(withholdAll)
		n := len(ads.Order())
		m.setResources(cache.WildcardCluster, "b", "1")
		m.setInUse("a", "2")
		m.checkResponses(od, 0, "cluster +a")
		m.checkResponses(ads, n, "cluster +b", "endpoints +a")
	})
}

// A restarted registrar keeps the clusters that an earlier registrar handed over, and requests them from the
// publisher. It removes the clusters that no longer exist.
func TestHandOverOutlivesRegistrar(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.Hold()
		c, closeNow := m.connectProxy("new")
		m.mustSettle(c.Resume(resource.ClusterType, m.buildResumeState([]string{"*"}, "a", "1", "app", "1", "gone", "1")))
		m.mustSettle(c.Resume(resource.EndpointType, m.buildResumeState([]string{"a"}, "a", "1")))
		m.mustSettle(c.Resume(resource.ListenerType, m.buildResumeState([]string{"*"})))
		m.setResources(cache.WildcardCluster, "app", "1")
		m.checkDemand("+endpoints/a")
		m.Release()
		synctest.Wait()
		m.checkDemand("+on-demand-cluster/a", "+on-demand-cluster/gone")
		n := m.checkResponses(c, 0, "cluster", "listener")
		m.setInUse("a", "1")
		m.removeKeys(newKey(cache.OnDemandCluster, "gone"))
		m.checkResponses(c, n, "cluster -gone")
		m.checkHolds(c, cache.WildcardCluster, "a", "1", "app", "1")
		m.checkDemand("-on-demand-cluster/gone")
		closeNow()
		m.checkDemand("-endpoints/a", "-on-demand-cluster/a")
		if diff := cmp.Diff([]string(nil), m.Demanded(cache.OnDemandCluster)); diff != "" {
			t.Errorf("demanded without an Envoy (-want +got):\n%s", diff)
		}
	})
}

// The secret of a cluster that no longer exists is removed after the cluster, which waits for the publisher.
func TestHandOverKeepsSecret(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		c := m.openADS()
		m.mustSettle(c.Resume(resource.ClusterType, m.buildResumeState([]string{"*"}, "gone", "1")))
		m.mustSettle(c.Resume(resource.ListenerType, m.buildResumeState([]string{"*"})))
		m.mustSettle(c.Resume(resource.SecretType, m.buildResumeState([]string{"s"}, "s", "1")))
		m.removeKeys(newKey(cache.Secret, "s"))
		n := m.checkResponses(c, 0, "cluster", "listener")
		m.removeKeys(newKey(cache.OnDemandCluster, "gone"))
		m.checkResponses(c, n, "cluster -gone", "secret -s")
	})
}

// A cluster that the first Envoy has rejected does not keep its successor from becoming ready.
func TestHandOverWithoutRejected(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		od, _ := m.openStream(options{node: "n1", peer: "old", service: cache.OnDemand, respond: m.rejectResource("a", "1", byName)})
		m.mustSettle(od.Subscribe(resource.ClusterType, "a"))
		m.setInUse("a", "1")
		fresh, _ := m.connectProxy("new")
		m.mustSettle(fresh.Subscribe(resource.ClusterType))
		m.checkResponses(fresh, 0, "cluster")
		m.setInUse("a", "2")
		m.checkResponses(fresh, 1, "cluster +a")
	})
}

// An Envoy that reconnects with a cluster that was removed in the meantime does not affect the other Envoy,
// which must still be sent the cluster's removal and then the secret's.
func TestRemovalWhileOtherReconnects(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.WildcardCluster, "c", "1")
		m.setResources(cache.Secret, "s", "1")
		m.setResources(cache.Listener, "l", "1")
		a, _ := m.connectProxy("a")
		for _, kind := range []cache.Kind{cache.WildcardCluster, cache.Listener} {
			m.mustSettle(a.Subscribe(kind.TypeURL()))
		}
		m.mustSettle(a.Subscribe(resource.SecretType, "s"))
		a.SetResponder(withholdAll)
		m.setResources(cache.Listener, "l", "2")
		n := m.checkResponses(a, 3, "listener +l")
		m.removeKeys(newKey(cache.WildcardCluster, "c"), newKey(cache.Secret, "s"))
		b, _ := m.connectProxy("b")
		m.mustSettle(b.Resume(resource.ClusterType, m.buildResumeState([]string{"*"}, "c", "1")))
		m.checkDemand()
		m.checkResponses(a, n)
		m.releaseAcks(a, cache.Listener)
		n = m.checkResponses(a, n, "cluster -c")
		m.releaseAcks(a, cache.WildcardCluster)
		m.checkResponses(a, n, "secret -s")
	})
}
