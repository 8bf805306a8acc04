package cache_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
)

// runWithOldEnvoy runs a test in which the Envoy with the ID "old" lacks the module, which is a resource's text after "+".
func runWithOldEnvoy(t *testing.T, test func(*mesh)) {
	t.Helper()
	bubbleOf(t, cache.Config{
		Admin: byID, HasModule: func(node *corev3.Node) bool { return node.GetId() != "old" },
		OmitModule: cutModule, OmitOffers: cutModule, OfferDelay: offerDelay,
	}, test)
}

const offerDelay = 20 * time.Second

func cutModule(m proto.Message) {
	if text, ok := m.(*wrapperspb.StringValue); ok {
		text.Value, _, _ = strings.Cut(text.GetValue(), "+")
	}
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

// resumeWithModule connects an Envoy that holds outdated clusters and this version of a listener. Its on-demand stream comes
// first, and its listeners last. Until then, the cache cannot know whether the clusters may have their offers.
func (m *mesh) resumeWithModule(listenerVersion func(current string) string, respond xdstest.Responder) (ads, od *xdstest.Client) {
	m.Helper()
	listener, err := m.NewResource("out", &listenerv3.Listener{Name: "out"})
	m.mustSettle(err)
	m.Apply(cache.Batch{Set: map[cache.Kind][]cache.Resource{cache.Listener: {listener}}})
	m.setResources(cache.WildcardCluster, "pods", "2+offer", "http", "2")
	m.setResources(cache.OnDemandCluster, "db", "2+offer")
	od, _ = m.openStream(options{node: "new", service: cache.OnDemand})
	m.mustSettle(od.Subscribe(resource.ClusterType, "db"))
	ads, _ = m.openStream(options{node: "new"})
	m.mustSettle(ads.Resume(resource.ClusterType, m.buildResumeState([]string{"*"}, "pods", "1", "http", "1")))
	m.checkOffers(ads, od, "")
	ads.SetResponder(respond)
	held := m.buildResumeState([]string{"*"})
	held.Resources["out"] = xdstest.Resource{Version: listenerVersion(listener.Version), Body: listener.Body}
	m.mustSettle(ads.Resume(resource.ListenerType, held))
	return ads, od
}

func (m *mesh) checkOffers(ads, od *xdstest.Client, offer string) {
	m.Helper()
	synctest.Wait()
	m.checkHolds(ads, cache.WildcardCluster, "pods", "2"+offer, "http", "2")
	m.checkHolds(od, cache.OnDemandCluster, "db", "2"+offer)
}

// An Envoy with the module gets no offers while it has a listener of v0.6.0, and for a while after it has replaced that listener.
func TestOffersAwaitListeners(t *testing.T) {
	t.Parallel()
	runWithOldEnvoy(t, func(m *mesh) {
		ads, od := m.resumeWithModule(func(string) string { return "0123456789abcdef" }, withholdAll)
		time.Sleep(2 * offerDelay) // fake time
		m.checkOffers(ads, od, "")
		m.releaseAcks(ads, cache.Listener)
		ads.SetResponder(func(*discoveryv3.DeltaDiscoveryResponse) reply { return ackReply() })
		time.Sleep(offerDelay - time.Second)
		m.checkOffers(ads, od, "")
		// Another registrar would replace these versions.
		if held := od.State(resource.ClusterType).Versions()["db"]; held == m.buildResources("db", "2+offer")[0].Version {
			m.Errorf("the cluster without its offer has the complete cluster's version %s", held)
		}
		responses := len(ads.Order())
		time.Sleep(time.Second)
		m.checkOffers(ads, od, "+offer")
		m.checkResponses(ads, responses, "cluster +pods")
	})
}

// An Envoy that reconnects with the listeners of this release gets its offers as soon as it has named them.
func TestOffersAfterReconnect(t *testing.T) {
	t.Parallel()
	runWithOldEnvoy(t, func(m *mesh) {
		ads, od := m.resumeWithModule(func(current string) string { return current }, func(*discoveryv3.DeltaDiscoveryResponse) reply { return ackReply() })
		m.checkOffers(ads, od, "+offer")
	})
}
