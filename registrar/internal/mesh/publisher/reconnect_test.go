package publisher

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	discoveryv3 "github.com/envoyproxy/go-control-plane/envoy/service/discovery/v3"
	resourcev3 "github.com/envoyproxy/go-control-plane/pkg/resource/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/xdstest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// An Envoy that restarts gets all resources when it reconnects.
func TestFreshEnvoy(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	f.AddPod(clientPod("c1"))
	waitFor(t, ads, resourcev3.ListenerType, "listeners", func(st *xdstest.State) bool { return len(st.Names()) == 2 })
	waitFor(t, ads, resourcev3.RouteType, "route", hasResource(resource.RoutesName))
	must(t, ads.Close())
	must(t, odcds.Close())
	// The publisher must have noticed the disconnection first, because it may drop
	// resources then.
	for f.Missing() == "" {
		runtime.Gosched()
	}
	ads, _ = f.connectEnvoy(t, nil)
	waitFor(t, ads, resourcev3.ListenerType, "listeners", func(st *xdstest.State) bool { return len(st.Names()) == 2 })
	waitFor(t, ads, resourcev3.RouteType, "route", hasResource(resource.RoutesName))
}

// If an acknowledgement does not arrive in time, the error names the resource.
func TestMissingAcknowledgementIsNamed(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.connectEnvoy(t, func(resp *discoveryv3.DeltaDiscoveryResponse) xdstest.Reply {
		if resp.GetTypeUrl() == resourcev3.ListenerType && len(resp.GetResources()) > 0 {
			return xdstest.Withhold()
		}
		return xdstest.Ack()
	})
	must(t, f.AwaitReady(t.Context()))
	f.AddPod(clientPod("c1"))
	// On a slow machine the first wait can expire before the listener is published.
	for deadline := time.Now().Add(waitTimeout); ; {
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		err := f.AwaitListeners(ctx, model.AttachmentKey{ContainerID: "c1", IfName: "eth0"})
		cancel()
		if err != nil && strings.Contains(err.Error(), "listener/out-http|c1-eth0") {
			return
		}
		if err == nil || time.Now().After(deadline) {
			t.Fatalf("error %v, want one that names the listener", err)
		}
	}
}

// The removal of an endpoint waits for nothing, not even for a disk that hangs.
func TestRemovalDoesNotWaitForDisk(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	name := "payments.aether.internal"
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	f.upsertPod("b", "10.1.0.3", 8080, "8080")
	must(t, odcds.Subscribe(resourcev3.ClusterType, name))
	must(t, ads.Subscribe(resourcev3.EndpointType, name))
	waitFor(t, ads, resourcev3.EndpointType, "both", func(st *xdstest.State) bool { return len(endpointHosts(st, name)) == 2 })
	hang := make(chan struct{})
	defer close(hang)
	f.saved.blockSaves(hang)
	f.removeRecord("a")
	f.removeRecord("b") // removing the last endpoint also changes the saved entry
	waitFor(t, ads, resourcev3.EndpointType, "none", func(st *xdstest.State) bool { return len(endpointHosts(st, name)) == 0 })
}

// A record with a higher generation and the same content changes nothing in Envoy.
func TestSameContentIsNoChange(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	name := "payments.aether.internal"
	f.upsertPod("a", "10.1.0.2", 8080, "8080")
	must(t, odcds.Subscribe(resourcev3.ClusterType, name))
	must(t, ads.Subscribe(resourcev3.EndpointType, name))
	waitFor(t, ads, resourcev3.EndpointType, "the endpoint", func(st *xdstest.State) bool { return len(endpointHosts(st, name)) == 1 })
	waitFor(t, ads, resourcev3.RouteType, "the route", func(st *xdstest.State) bool { return getRoutes(st)[name] == name })
	for range 50 {
		f.upsertPod("a", "10.1.0.2", 8080, "8080")
	}
	// This change arrives after all the others, which changed nothing.
	f.upsertPod("b", "10.1.0.3", 8080, "8080")
	waitFor(t, ads, resourcev3.EndpointType, "the second", func(st *xdstest.State) bool { return len(endpointHosts(st, name)) == 2 })
	if n := ads.State(resourcev3.EndpointType).Received[name]; n > 3 {
		t.Errorf("the load assignment came %d times, want 2, or 3 if its cluster was acknowledged in between", n)
	}
	if n := len(ads.State(resourcev3.RouteType).Responses); n > 2 {
		t.Errorf("the route table came %d times, want once empty and once with the service", n)
	}
}

// Unknown names that one Envoy requested no longer count when it disconnects, even if
// another Envoy stays.
func TestUnknownNamesReleasedOnDisconnect(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.connectEnvoy(t, nil)
	_, going := f.connectEnvoy(t, nil)
	for i := range 5 { // the cap
		name := fmt.Sprintf("gone%d.aether.internal:1", i)
		must(t, going.Subscribe(resourcev3.ClusterType, name))
		waitFor(t, going, resourcev3.ClusterType, name, hasResource(name))
	}
	must(t, going.Close())
	_, next := f.connectEnvoy(t, nil)
	const name = "unknown.aether.internal:1"
	must(t, next.Subscribe(resourcev3.ClusterType, name))
	waitFor(t, next, resourcev3.ClusterType, "an answer", func(st *xdstest.State) bool { return st.Received[name]+st.Removed[name] > 0 })
	if !hasResource(name)(next.State(resourcev3.ClusterType)) || f.Asked() != 1 {
		t.Errorf("%d names are remembered after their Envoy disconnected", f.Asked())
	}
}

// An Envoy whose on-demand stream closes before its ADS stream keeps the endpoints of all its clusters, including
// aliases, and keeps using them until it reconnects.
func TestEndpointsOutliveOnDemandStream(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	ads, odcds := f.connectEnvoy(t, nil)
	f.upsertPod("a", "10.1.0.2", 8080, "8080 9090")
	const name = "PAYMENTS.aether.internal:9090"
	must(t, odcds.Subscribe(resourcev3.ClusterType, name))
	waitFor(t, odcds, resourcev3.ClusterType, "the cluster", hasResource(name))
	must(t, ads.Subscribe(resourcev3.EndpointType, name))
	waitFor(t, ads, resourcev3.EndpointType, "the pod", func(st *xdstest.State) bool { return len(endpointHosts(st, name)) == 1 })
	must(t, odcds.Close())
	for evicted := false; !evicted; runtime.Gosched() {
		f.mu.Lock()
		evicted = f.clusters.byName[name].kind != cache.OnDemandCluster
		f.mu.Unlock()
	}
	f.upsertPod("b", "10.1.0.3", 8080, "8080 9090")
	waitFor(t, ads, resourcev3.EndpointType, "both pods", func(st *xdstest.State) bool { return len(endpointHosts(st, name)) == 2 })
	must(t, ads.Close())
	for f.Asked() > 0 {
		runtime.Gosched()
	}
}

// A client that receives everything and acknowledges nothing does not delay pods.
func TestUnresponsiveClientDelaysNoPod(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	f.connectEnvoy(t, nil)
	unresponsive, err := f.conn.ADS(t.Context(), xdstest.Options{Node: &corev3.Node{Id: "unresponsive", UserAgentName: "envoy"}, Responder: func(*discoveryv3.DeltaDiscoveryResponse) xdstest.Reply { return xdstest.Withhold() }})
	must(t, err)
	must(t, unresponsive.Subscribe(resourcev3.ClusterType))
	must(t, unresponsive.Subscribe(resourcev3.ListenerType))
	waitFor(t, unresponsive, resourcev3.ListenerType, "a response", func(st *xdstest.State) bool { return st.Withheld > 0 })
	must(t, f.AwaitReady(t.Context()))
	f.clock.advance(10 * time.Second)
	f.AddPod(clientPod("c1"))
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	must(t, f.AwaitListeners(ctx, model.AttachmentKey{ContainerID: "c1", IfName: "eth0"}))
}

// A client that is not an Envoy gets resources, but does not make the node ready, and its acknowledgements do not
// count for a pod's listeners.
func TestNonEnvoyClientDoesNotCount(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	tool, err := f.conn.ADS(t.Context(), xdstest.Options{Node: &corev3.Node{Id: "node1", UserAgentName: "tool"}})
	must(t, err)
	must(t, tool.Subscribe(resourcev3.ClusterType))
	must(t, tool.Subscribe(resourcev3.ListenerType))
	must(t, tool.Subscribe(resourcev3.RouteType, resource.RoutesName))
	f.AddPod(clientPod("c1"))
	waitFor(t, tool, resourcev3.ListenerType, "listeners", func(st *xdstest.State) bool { return len(st.Names()) == 2 })
	if got := f.Missing(); !strings.Contains(got, "no Envoy is connected") {
		t.Errorf("missing is %q, want an Envoy", got)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	if err := f.AwaitListeners(ctx, model.AttachmentKey{ContainerID: "c1", IfName: "eth0"}); err == nil || !strings.Contains(err.Error(), "no Envoy is connected") {
		t.Errorf("the tool's acknowledgement counted: %v", err)
	}
	f.connectEnvoy(t, nil)
	must(t, f.AwaitReady(t.Context()))
	must(t, f.AwaitListeners(ctx, model.AttachmentKey{ContainerID: "c1", IfName: "eth0"}))
}

// Envoy loses the clusters of addresses that a reverse proxy dialed if their service is gone and there are too many
// of them. It does not ask again for a removed cluster, and gets them when the service comes back.
func TestProxiedServiceComesBack(t *testing.T) {
	t.Parallel()
	f := startFixture(t)
	_, odcds := f.connectEnvoy(t, nil)
	const name, ports = "payments.aether.internal", "8080 8081 8082 8083 8084 8085" // one more than the cap
	f.upsertPod("a", "10.1.0.2", 8080, ports)
	address := f.names.waitFor(t, name).V4
	var clusters []string
	for number := range strings.FieldsSeq(ports) {
		clusters = append(clusters, fmt.Sprintf("http://%s:%s", address, number))
	}
	all := func(want bool) func(*xdstest.State) bool {
		return func(st *xdstest.State) bool {
			return !slices.ContainsFunc(clusters, func(c string) bool { return hasResource(c)(st) != want })
		}
	}
	must(t, odcds.Subscribe(resourcev3.ClusterType, clusters...))
	waitFor(t, odcds, resourcev3.ClusterType, "the clusters", all(true))
	f.removeRecord("a")
	f.mu.Lock()
	f.engine.Expire(time.Now().Add(time.Hour))
	f.flushChanges()
	f.mu.Unlock()
	waitFor(t, odcds, resourcev3.ClusterType, "their removal", all(false))
	f.upsertPod("b", "10.1.0.3", 8080, ports)
	waitFor(t, odcds, resourcev3.ClusterType, "the clusters again", all(true))
}
