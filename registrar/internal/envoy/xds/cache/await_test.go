package cache_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	"github.com/envoyproxy/go-control-plane/pkg/resource/v3"
	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
)

// An await is done when every affected stream has acknowledged the state that the key had when the await began,
// or a later state. Changes after that do not delay it.
func TestAwait(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setService("a", "1", "1")
		ads, od, _ := m.connectEnvoy("n1", "pid 1")
		m.mustSettle(od.Subscribe(resource.ClusterType, "a"))
		m.mustSettle(ads.Subscribe(resource.EndpointType, "a"))
		ads.SetResponder(withholdAll)

		cluster := m.beginAwait(newKey(cache.OnDemandCluster, "a"))
		both := m.beginAwait(newKey(cache.OnDemandCluster, "a"), newKey(cache.Endpoints, "a"))
		m.checkOutcome(cluster, "pending")
		m.setResources(cache.OnDemandCluster, "a", "2")
		m.releaseAcks(od, cache.OnDemandCluster)
		m.checkOutcome(cluster, "acknowledged")
		m.checkOutcome(both, "pending")
		m.releaseAcks(od, cache.OnDemandCluster)
		m.checkOutcome(both, "pending")
		m.setResources(cache.Endpoints, "a", "2")
		m.releaseAcks(ads, cache.Endpoints)
		m.checkOutcome(both, "acknowledged")
		m.checkOutcome(m.beginAwait(newKey(cache.Endpoints, "a")), "pending")
	})
}

// Awaits that complete on the same event are called back in the order in which they started.
func TestAwaitOrder(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		c, closeNow := m.openStream(options{node: "n1"})
		m.mustSettle(c.Subscribe(resource.ClusterType))
		m.checkResponses(c, 0, "cluster")
		c.SetResponder(withholdAll)
		var want, got []string
		for i := range 20 {
			name := fmt.Sprintf("%02d", (i*7)%20)
			m.setResources(cache.WildcardCluster, name, "1")
			want = append(want, name)
			m.Await([]cache.Key{newKey(cache.WildcardCluster, name)}, func(cache.Result) { got = append(got, name) })
		}
		closeNow()
		synctest.Wait()
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("called (-want +got):\n%s", d)
		}
	})
}

// A load assignment counts as acknowledged only if the copy that followed the cluster is, which shows that the
// cluster is active.
func TestAwaitAssignmentAfterCluster(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setService("a", "1", "1")
		ads, od, _ := m.connectEnvoy("n1", "pid 1")
		m.mustSettle(od.Subscribe(resource.ClusterType, "a"))
		m.mustSettle(ads.Subscribe(resource.EndpointType, "a"))
		m.releaseAcks(od, cache.OnDemandCluster)
		m.checkOutcome(m.beginAwait(newKey(cache.Endpoints, "a")), "acknowledged")
		m.setResources(cache.OnDemandCluster, "a", "2")
		again := m.beginAwait(newKey(cache.Endpoints, "a"))
		m.checkOutcome(again, "pending")
		m.releaseAcks(od, cache.OnDemandCluster)
		m.checkOutcome(again, "acknowledged")
	})
}

// An await completes immediately for a name that no Envoy subscribes to and for a name that does not exist, and
// the result says which. If no Envoy is connected, the result is Disconnected.
func TestAwaitResolvesImmediately(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.Secret, "s", "1")
		m.setResources(cache.Listener, "l", "1")
		for _, k := range []cache.Key{
			newKey(cache.Secret, "s"), newKey(cache.Listener, "l"), newKey(cache.OnDemandCluster, "a"), newKey(cache.Listener, "none"),
		} {
			m.checkOutcome(m.beginAwait(k), "disconnected")
		}
		ads := m.openADS()
		m.mustSettle(ads.Subscribe(resource.ClusterType))
		m.checkOutcome(m.beginAwait(newKey(cache.Secret, "s")), "acknowledged unsubscribed secret/s")
		m.checkOutcome(m.beginAwait(newKey(cache.OnDemandCluster, "a")), "acknowledged unsubscribed on-demand-cluster/a")
		listener, none := m.beginAwait(newKey(cache.Listener, "l")), m.beginAwait(newKey(cache.Listener, "none"))
		m.checkOutcome(listener, "pending") // every Envoy will subscribe to listeners
		m.mustSettle(ads.Subscribe(resource.ListenerType))
		m.checkOutcome(listener, "acknowledged")
		m.checkOutcome(none, "acknowledged")
		m.checkOutcome(m.beginAwait(), "acknowledged")
	})
}

// A rejection completes the await with its reason once the bad resource is found; the other resources in the
// response are acknowledged.
func TestAwaitRejection(t *testing.T) {
	t.Parallel()
	for name, reason := range map[string]func(string) string{"named": byName, "whole response": byDecoding} {
		t.Run(name, func(t *testing.T) {
			runInBubble(t, func(m *mesh) {
				c, _ := m.openStream(options{respond: m.rejectResource("bad", "bad", reason)})
				m.mustSettle(c.Subscribe(resource.ListenerType))
				m.Apply(cache.Batch{Set: map[cache.Kind][]cache.Resource{
					cache.Listener: m.buildResources("a", "1", "b", "1", "bad", "bad"),
				}})
				bad := m.beginAwait(newKey(cache.Listener, "a"), newKey(cache.Listener, "bad"))
				good := m.beginAwait(newKey(cache.Listener, "a"), newKey(cache.Listener, "b"))
				m.checkOutcome(bad, "rejected listener/bad ("+reason("bad")+")")
				m.checkOutcome(good, "acknowledged")
				m.checkOutcome(m.beginAwait(newKey(cache.Listener, "bad")), "rejected listener/bad ("+reason("bad")+")")
				m.setResources(cache.Listener, "bad", "good")
				m.checkOutcome(m.beginAwait(newKey(cache.Listener, "bad")), "acknowledged")
			})
		})
	}
}

// Removals and resends are awaited like any other change.
func TestAwaitRemovalAndResend(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.Listener, "l", "1")
		c := m.openADS()
		m.mustSettle(c.Subscribe(resource.ListenerType))
		c.SetResponder(withholdAll)
		m.resendKeys(newKey(cache.Listener, "l"))
		touched := m.beginAwait(newKey(cache.Listener, "l"))
		m.checkOutcome(touched, "pending")
		m.releaseAcks(c, cache.Listener)
		m.checkOutcome(touched, "acknowledged")
		m.removeKeys(newKey(cache.Listener, "l"))
		gone := m.beginAwait(newKey(cache.Listener, "l"))
		m.checkOutcome(gone, "pending")
		m.releaseAcks(c, cache.Listener)
		m.checkOutcome(gone, "acknowledged")
	})
}

// An await of a removal also covers a resource that a client holds from an
// earlier connection and that this cache never had.
func TestAwaitInheritedRemoval(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		c, _ := m.openStream(options{respond: withholdAll})
		m.mustSettle(c.Resume(resource.ListenerType, m.buildResumeState([]string{"*"}, "gone", "1")))
		o := m.beginAwait(newKey(cache.Listener, "gone"))
		m.checkOutcome(o, "pending")
		m.releaseAcks(c, cache.Listener)
		m.checkOutcome(o, "acknowledged")
	})
}

// An await covers every connected stream, including a stream that opens later. A stream that closes does not
// delay it, and if the last one closes, the result is Disconnected.
func TestAwaitStreams(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.Listener, "l", "1")
		x, closeX := m.openStream(options{respond: withholdAll})
		y, closeY := m.openStream(options{respond: withholdAll})
		m.mustSettle(x.Subscribe(resource.ListenerType))
		m.mustSettle(y.Subscribe(resource.ListenerType))
		o := m.beginAwait(newKey(cache.Listener, "l"))
		m.releaseAcks(x, cache.Listener)
		m.checkOutcome(o, "pending")
		z, closeZ := m.openStream(options{respond: withholdAll})
		m.mustSettle(z.Subscribe(resource.ListenerType))
		closeY()
		m.checkOutcome(o, "pending")
		m.releaseAcks(z, cache.Listener)
		m.checkOutcome(o, "acknowledged")

		m.setResources(cache.Listener, "l", "2")
		o = m.beginAwait(newKey(cache.Listener, "l"))
		closeX()
		m.checkOutcome(o, "pending")
		closeZ()
		m.checkOutcome(o, "disconnected")
	})
}

// An Envoy's two streams close one after the other. What it left unacknowledged on the first stream does not
// count as acknowledged while the second is still open.
func TestAwaitExitingEnvoy(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.Route, "r", "1")
		ads, closeADS := m.openStream(options{node: "n1"})
		m.mustSettle(ads.Subscribe(resource.ClusterType))
		m.mustSettle(ads.Subscribe(resource.ListenerType))
		m.mustSettle(ads.Subscribe(resource.RouteType, "r"))
		m.mustSettle(m.onDemand().Subscribe(resource.ClusterType, "a"))
		ads.SetResponder(withholdAll)
		m.setResources(cache.Route, "r", "2")
		o := m.beginAwait(newKey(cache.Route, "r"))
		m.checkOutcome(o, "pending")
		closeADS()
		m.checkOutcome(o, "disconnected")
	})
}

// A reconnecting Envoy may hold an older version of any resource until it has resubscribed. Awaits stay pending
// as long as the cache is held, because there is nothing to acknowledge before then.
func TestAwaitReconnectingEnvoy(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &mesh{T: t, Cache: cache.New(cache.Config{})}
		m.setResources(cache.Listener, "l", "1")
		m.setResources(cache.Route, "r", "2")
		ads := m.openADS()
		early := m.beginAwait(newKey(cache.Route, "r"))
		m.checkOutcome(early, "pending")
		m.mustSettle(ads.Resume(resource.ClusterType, m.buildResumeState([]string{"*"})))
		m.mustSettle(ads.Resume(resource.ListenerType, m.buildResumeState([]string{"*"}, "l", "1")))
		time.Sleep(time.Minute)
		late := m.beginAwait(newKey(cache.Route, "r"))
		m.mustSettle(ads.Resume(resource.RouteType, m.buildResumeState([]string{"r"}, "r", "1")))
		ads.SetResponder(func(resp *discoveryv3.DeltaDiscoveryResponse) reply {
			if resp.GetTypeUrl() == resource.RouteType {
				return xdstest.Withhold()
			}
			return ackReply()
		})
		m.Release()
		m.checkOutcome(early, "pending")
		m.checkOutcome(late, "pending")
		m.releaseAcks(ads, cache.Route)
		m.checkOutcome(early, "acknowledged")
		m.checkOutcome(late, "acknowledged")
	})
}

// An Envoy's two streams reconnect independently. An old on-demand cluster does not count as replaced just
// because the on-demand stream is late. The wait is limited, because an Envoy may have no such stream.
func TestAwaitLateOnDemandStream(t *testing.T) {
	t.Parallel()
	for _, opens := range []bool{true, false} {
		runInBubble(t, func(m *mesh) {
			m.setResources(cache.WildcardCluster, "w", "1")
			m.setService("a", "2", "1")
			m.mustSettle(m.openADS().Resume(resource.ClusterType, m.buildResumeState([]string{"*"}, "w", "1")))
			o := m.beginAwait(newKey(cache.OnDemandCluster, "a"))
			if opens {
				m.checkOutcome(o, "pending")
				m.mustSettle(m.onDemand().Resume(resource.ClusterType, m.buildResumeState([]string{"a"}, "a", "1")))
				m.checkOutcome(o, "acknowledged")
				return
			}
			time.Sleep(5 * time.Second)
			m.checkOutcome(o, "acknowledged unsubscribed on-demand-cluster/a")
		})
	}
}

// An Envoy that acknowledges responses on one of its streams is working, so an await
// waits for its other stream as long as necessary. A client that acknowledges on
// neither is ignored, even if an Envoy with the same node ID does acknowledge.
func TestAwaitUnresponsiveClient(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setService("a", "1", "1")
		m.setService("b", "1", "1")
		ads, _ := m.openStream(options{node: "n1", peer: "pid 1"})
		m.mustSettle(ads.Subscribe(resource.ListenerType))
		for peer, name := range map[string]string{"pid 1": "a", "pid 2": "b"} {
			od, _ := m.openStream(options{node: "n1", peer: peer, service: cache.OnDemand, respond: withholdAll})
			m.mustSettle(od.Subscribe(resource.ClusterType, name))
		}
		time.Sleep(time.Minute)
		m.checkOutcome(m.beginAwait(newKey(cache.OnDemandCluster, "a")), "pending")
		m.checkOutcome(m.beginAwait(newKey(cache.OnDemandCluster, "b")), "acknowledged unsubscribed on-demand-cluster/b")
	})
}

// A pending await completes when an unresponsive client's first acknowledgement times out.
func TestAwaitEndsWithoutAnswer(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		working := m.openADS()
		stuck, _ := m.openStream(options{node: "n2", respond: withholdAll})
		for _, c := range []*xdstest.Client{working, stuck} {
			m.mustSettle(c.Subscribe(resource.ListenerType))
		}
		m.setResources(cache.Listener, "l", "1")
		o := m.beginAwait(newKey(cache.Listener, "l"))
		time.Sleep(5 * time.Second)
		m.checkOutcome(o, "acknowledged")
	})
}

// AwaitSubscribed waits until Envoy subscribes by itself: it asks for a
// listener's secrets after it acknowledged the listener.
func TestAwaitSubscribed(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.Secret, "s", "1")
		c := m.openADS()
		o := &outcome{}
		m.AwaitSubscribed([]cache.Key{newKey(cache.Secret, "s")}, o.add)
		m.checkOutcome(o, "pending")
		m.mustSettle(c.Subscribe(resource.SecretType, "other"))
		m.checkOutcome(o, "pending")
		m.mustSettle(c.Subscribe(resource.SecretType, "s"))
		m.checkOutcome(o, "acknowledged")
	})
}

// AwaitSubscribed stops waiting for a subscription to a resource that was removed in the meantime.
func TestAwaitSubscribedUntilRemoval(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.Secret, "s", "1", "roots", "1")
		m.mustSettle(m.openADS().Subscribe(resource.SecretType, "s"))
		o := &outcome{}
		m.AwaitSubscribed([]cache.Key{newKey(cache.Secret, "s"), newKey(cache.Secret, "roots")}, o.add)
		m.checkOutcome(o, "pending")
		m.removeKeys(newKey(cache.Secret, "roots"))
		m.checkOutcome(o, "acknowledged")
	})
}

// A debugging tool, or an Envoy of another node, is served, but no await waits
// for it, whatever it subscribes to. If there are only such clients, no Envoy
// counts as connected.
func TestAwaitTool(t *testing.T) {
	t.Parallel()
	bubbleOf(t, cache.Config{NodeID: "n1"}, func(m *mesh) {
		m.setResources(cache.Listener, "l", "1")
		m.setResources(cache.Endpoints, "e", "1")
		for _, o := range []options{{tool: true, respond: withholdAll}, {node: "n2", respond: withholdAll}} {
			other, _ := m.openStream(o)
			m.mustSettle(other.Subscribe(resource.EndpointType, "e"))
			m.mustSettle(other.Subscribe(resource.ListenerType))
			m.checkHolds(other, cache.Endpoints, "e", "1")
		}
		m.checkOutcome(m.beginAwait(newKey(cache.Listener, "l")), "disconnected")
		m.checkOutcome(m.beginAwait(newKey(cache.Endpoints, "e")), "disconnected")

		envoy := m.openADS()
		listener, endpoints := m.beginAwait(newKey(cache.Listener, "l")), m.beginAwait(newKey(cache.Endpoints, "e"))
		m.checkOutcome(listener, "pending")
		m.mustSettle(envoy.Subscribe(resource.ListenerType))
		m.checkOutcome(listener, "acknowledged")
		m.checkOutcome(endpoints, "acknowledged unsubscribed "+newKey(cache.Endpoints, "e").String())
		if got := m.Metrics(); got.Envoys != 1 || got.Streams[cache.ADS] != 3 {
			t.Errorf("%d Envoys in %d streams, want 1 of 3", got.Envoys, got.Streams[cache.ADS])
		}
	})
}

// A canceled await never calls back. A callback may use the cache, and a callback that blocks delays neither
// the store nor the streams.
func TestAwaitCallback(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.Listener, "l", "1")
		c := m.openADS()
		canceled := &outcome{}
		cancel := m.Await([]cache.Key{newKey(cache.Listener, "l")}, canceled.add)
		cancel()
		cancel()

		block := make(chan struct{})
		m.Await([]cache.Key{newKey(cache.Listener, "l")}, func(cache.Result) {
			m.Apply(cache.Batch{Set: map[cache.Kind][]cache.Resource{cache.Listener: m.buildResources("l", "2")}})
			<-block
		})
		m.mustSettle(c.Subscribe(resource.ListenerType))
		m.checkHolds(c, cache.Listener, "l", "2")
		m.setResources(cache.Listener, "l", "3")
		m.checkHolds(c, cache.Listener, "l", "3")
		next := m.beginAwait(newKey(cache.Listener, "l"))
		m.checkOutcome(next, "pending")
		close(block)
		m.checkOutcome(next, "acknowledged")
		m.checkOutcome(canceled, "pending")
	})
}

// An await completes even though the endpoints keep changing. Otherwise a change of a service's default port
// could never advance to its next step.
func TestAwaitUnderChurn(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.Endpoints, "a", "0")
		c := m.openADS()
		m.mustSettle(c.Subscribe(resource.EndpointType, "a"))
		c.SetResponder(withholdAll)
		m.setResources(cache.Endpoints, "a", "1")
		o := m.beginAwait(newKey(cache.Endpoints, "a"))
		for i := range 3 {
			m.setResources(cache.Endpoints, "a", string(rune('p'+i)))
			time.Sleep(time.Millisecond)
		}
		m.releaseAcks(c, cache.Endpoints)
		m.checkOutcome(o, "acknowledged")
		synctest.Wait()
	})
}

// Outstanding names what an await still waits for, and on which stream.
func TestOutstanding(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.Apply(cache.Batch{Set: map[cache.Kind][]cache.Resource{
			cache.WildcardCluster: m.buildResources("c", "1"), cache.Listener: m.buildResources("l", "1"), cache.Secret: m.buildResources("s", "1", "t", "1"),
		}})
		keys := []cache.Key{newKey(cache.WildcardCluster, "c"), newKey(cache.Listener, "l"), newKey(cache.Secret, "s")}
		c, _ := m.openStream(options{node: "n1", respond: withholdAll})
		m.mustSettle(c.Subscribe(resource.ClusterType))
		m.mustSettle(c.Subscribe(resource.ListenerType))
		m.checkOutstanding(keys, true,
			`cluster/c: sent, not acknowledged (node "n1", stream 1)`,
			`secret/s: Envoy has not requested it (node "n1", stream 1)`,
			`listener/l: waiting for its dependencies to be acknowledged (node "n1", stream 1)`)
		m.releaseAcks(c, cache.WildcardCluster)
		m.checkOutstanding(keys, false, `listener/l: sent, not acknowledged (node "n1", stream 1)`)
		m.mustSettle(c.Subscribe(resource.SecretType, "t"))
		m.mustSettle(c.Subscribe(resource.SecretType, "s", "later"))
		m.checkOutstanding(keys[2:], true, `secret/s: queued behind an unacknowledged response (node "n1", stream 1)`)
		m.releaseAcks(c, cache.Secret)
		m.releaseAcks(c, cache.Secret)
		m.checkOutstanding([]cache.Key{newKey(cache.Secret, "later")}, true, `secret/later: the registrar has not responded yet (node "n1", stream 1)`)
		m.checkOutstanding(keys[2:], true)
		m.releaseAcks(c, cache.Listener)
		m.Hold()
		m.setResources(cache.Listener, "l", "2")
		m.checkOutstanding(keys, false, `listener/l: held back until the registrar has loaded its state (node "n1", stream 1)`)
	})
}

// A load assignment that an Envoy holds from an earlier connection does not complete an await, because the
// newest version of its cluster may still be warming. It is sent again if an await needs it.
func TestAwaitInheritedAssignment(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setResources(cache.WildcardCluster, "a", "1")
		m.setResources(cache.Endpoints, "a", "1")
		first := m.openADS()
		m.mustSettle(first.Subscribe(resource.EndpointType, "a"))
		resume := func() *xdstest.Client {
			ads, _ := m.openStream(options{node: "n1", respond: withholdAll})
			m.mustSettle(ads.Resume(resource.ClusterType, m.buildResumeState([]string{"*"}, "a", "1")))
			m.mustSettle(ads.Resume(resource.EndpointType, m.buildResumeState([]string{"a"}, "a", "1")))
			m.releaseAcks(ads, cache.WildcardCluster)
			return ads
		}
		before := resume()
		n := m.checkResponses(before, 0, "cluster")
		o := m.beginAwait(newKey(cache.Endpoints, "a"))
		m.checkOutcome(o, "pending")
		m.checkResponses(before, n, "endpoints +a")
		after := resume() // during the await
		m.checkResponses(after, 0, "cluster", "endpoints +a")
		m.releaseAcks(before, cache.Endpoints)
		m.checkOutcome(o, "pending")
		m.releaseAcks(after, cache.Endpoints)
		m.checkOutcome(o, "acknowledged")
	})
}

// Unsettled returns the names with the prefix that are unresolved, unsent, unacknowledged (including removals)
// or rejected on some stream.
func TestUnsettled(t *testing.T) {
	t.Parallel()
	runInBubble(t, func(m *mesh) {
		m.setService("a:1", "1", "1")
		m.setService("a:2", "1", "1")
		m.setService("b:1", "1", "1")
		od, _ := m.openStream(options{node: "n1", service: cache.OnDemand})
		m.mustSettle(od.Subscribe(resource.ClusterType, "a:1", "a:2", "a:3", "b:1"))
		m.checkUnsettled("on-demand-cluster/a:3")
		m.removeKeys(newKey(cache.OnDemandCluster, "a:3"))
		m.checkUnsettled()
		od.SetResponder(withholdAll)
		m.removeKeys(newKey(cache.OnDemandCluster, "a:1"), newKey(cache.OnDemandCluster, "b:1"))
		m.checkUnsettled("on-demand-cluster/a:1")
		m.setResources(cache.OnDemandCluster, "a:2", "bad")
		m.checkUnsettled("on-demand-cluster/a:1", "on-demand-cluster/a:2")
		od.SetResponder(m.rejectResource("a:2", "bad", byName))
		m.releaseAcks(od, cache.OnDemandCluster)
		m.checkUnsettled("on-demand-cluster/a:2")
		m.setResources(cache.OnDemandCluster, "a:2", "good")
		m.checkUnsettled()
	})
}

func (m *mesh) checkUnsettled(want ...string) {
	m.Helper()
	synctest.Wait()
	var got []string
	for _, k := range m.Unsettled(cache.OnDemandCluster, "a:") {
		got = append(got, k.String())
	}
	if diff := cmp.Diff(want, got); diff != "" {
		m.Errorf("unsettled (-want +got):\n%s", diff)
	}
}

func (m *mesh) checkOutstanding(keys []cache.Key, subscribed bool, want ...string) {
	m.Helper()
	var got []string
	for _, o := range m.Outstanding(keys, subscribed) {
		got = append(got, o.String())
	}
	if diff := cmp.Diff(want, got); diff != "" {
		m.Errorf("outstanding (-want +got):\n%s", diff)
	}
}
