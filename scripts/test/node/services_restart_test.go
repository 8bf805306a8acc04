package node

import (
	"net/http"
	"net/http/httptrace"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// No call to a Service or a pod's address fails or uses plaintext while the registrar is restarted or killed, even if
// the API server is down too, or while Envoy is replaced. That includes a Service with an endpoint outside the mesh.
func TestServicesOverRestarts(t *testing.T) {
	c := startServicesCluster(t)
	n, client := c.node, c.add(t, "client")
	pods := []*node.Pod{c.addServer(t, "web-1"), c.addServer(t, "web-2")}
	nodetest.AwaitCaptured(t, client, pods...)
	nodetest.CountArrivals(t, pods...)
	// Envoy has no cluster for the Service idle until its first call.
	idle, web := c.addService(t, "idle", pods[0]), c.addService(t, "web", pods...)
	awaitService(t, client, web, pods...)
	outsider := c.addOutsider(t, "outsider")
	mixed := c.addService(t, "mixed", pods[0], outsider)
	awaitService(t, client, mixed, pods[0], outsider)
	load := []*heldStream{holdHTTP(t, client, web.Address(80)), holdHTTP(t, client, mixed.Address(80))}
	for _, r := range slices.Concat(routesTo(client, web), routesTo(client, mixed), []route{{client, podAddress(pods[0], 5432), probeTCP}}) {
		load = append(load, r.repeat(t))
	}
	held := []*heldStream{holdTCP(t, client, web.Address(81)), holdTCP(t, client, podAddress(pods[1], 5432)), holdGRPC(t, client, web.Address(80))}
	held = append(held, holdStream(t, "a relayed connection", echoExchange(dialEndpoint(t, client, mixed.Address(81), pods[0]))))
	all := slices.Concat(load, held)

	for _, stop := range []func() error{func() error { return n.Registrar.Stop(t.Context()) }, n.Registrar.Kill} {
		must(t, stop())
		wantAlive(t, all...)
		must(t, n.StartRegistrar(t.Context()))
		must(t, n.WaitReady(t.Context()))
		wantAlive(t, all...)
	}

	c.Server.Stop(t)
	must(t, n.Registrar.Kill())
	must(t, n.StartRegistrar(t.Context()))
	// These calls succeed only after the registrar has begun to serve what it stored.
	for _, r := range routesTo(client, idle) {
		r.await(t, pods[0])
	}
	wantAlive(t, all...)
	// A pod that starts before the registrar has listed the pods stays outside, because adoption needs a runtime.
	countLists := func() int { return strings.Count(n.Registrar.Log(), "pods of this node are known") }
	before := countLists()
	c.Server.Restart(t)
	wait.Until(t, "the registrar has listed the pods", func() bool { return countLists() > before })
	pods = append(pods, c.addServer(t, "web-3"))
	nodetest.AwaitCaptured(t, client, pods[2])
	nodetest.CountArrivals(t, pods[2])
	web.SetEndpoints(t, pods...)
	awaitService(t, client, web, pods...)
	wantAlive(t, all...)

	// The new Envoy must already have the clusters in use when it gets its first connection.
	old := n.Envoy
	var lingering []*http.Client
	for range callsPerPod {
		persistent := httpClientIn(client)
		_, err := postEcho(t.Context(), persistent, mixed.Address(80))
		must(t, err)
		lingering = append(lingering, persistent)
	}
	_, err := n.SurgeEnvoy(t.Context())
	must(t, err)
	must(t, n.Registrar.Kill())
	for _, r := range routesTo(client, web) {
		r.want(t, pods...)
	}
	for _, r := range routesTo(client, mixed) {
		r.want(t, pods[0], outsider)
	}
	must(t, n.StartRegistrar(t.Context()))
	defer beginDrain(t, n, old)()
	time.Sleep(4 * time.Second) // longer than the time for which Envoy itself drains a listener
	wantAlive(t, all...)
	// The draining Envoy has no pooled connection to this endpoint, so its relay must still accept a new one.
	mixed.SetEndpoints(t, pods[1], outsider)
	awaitService(t, client, mixed, pods[1], outsider)
	wantLastRequests(t, lingering, mixed.Address(80), pods[1])
	must(t, old.Stop(t.Context()))
	awaitClosed(t, held...)
	wantAlive(t, load...)

	restartEnvoy(t, n)
	awaitService(t, client, web, pods...)
	nodetest.WantOnlyMesh(t, pods...)
}

// wantLastRequests sends a request over each client's open connection. All must succeed, and some must reach the pod.
func wantLastRequests(t *testing.T, clients []*http.Client, address string, p *node.Pod) {
	t.Helper()
	ctx := httptrace.WithClientTrace(t.Context(), &httptrace.ClientTrace{GotConn: func(c httptrace.GotConnInfo) {
		if !c.Reused {
			t.Error("the draining Envoy has closed an idle connection")
		}
	}})
	counts := map[string]int{}
	for _, client := range clients {
		echo, err := postEcho(ctx, client, address)
		must(t, err)
		counts[echo.Pod]++
	}
	if counts[p.Spec.Name] == 0 {
		t.Errorf("requests through the draining Envoy: %v, want some for %s", counts, p.Spec.Name)
	}
}
