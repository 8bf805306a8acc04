package federation

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/clusterpair"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// callsPerStep is how many calls a load makes between two changes.
const callsPerStep = 60

// callSteadily is load.Call with at most four open calls for each target, as a client with a connection pool has. These tests
// share the CPUs with others. Without the limit, each slow response adds a connection and its TLS handshakes, which makes the
// next responses slower, until calls time out for lack of CPU time.
func callSteadily(t *testing.T, from load.Pod, targets ...string) *load.Load {
	t.Helper()
	limited := make([]string, len(targets))
	for i, target := range targets {
		limited[i] = target + "&open=4"
	}
	return load.Call(t, from, limited...)
}

// A port of a Kubernetes Service that has no ready pod is served by the other cluster. The subtests share the clusters, whose
// start takes longer than they do. The last one stops an API server.
func TestFailover(t *testing.T) {
	w := startFailoverWorld(t)
	w.B.Server.InstallGatewayAPI(t) // early, because the registrar takes some seconds to notice
	t.Run("scale to zero and back", w.checkScaling)
	t.Run("one port", w.checkOnePort)
	t.Run("resets", w.checkStreamResets)
	t.Run("no pod on either side", w.checkNoLoop)
	t.Run("access rule", w.checkAccessRule)
	t.Run("no entry", w.checkMissingEntry)
	t.Run("hostname under an ingress policy", w.checkIsolatedHostname)
	t.Run("port that is not exported", w.checkUnexportedPort)
	t.Run("weighted route", w.checkWeightedRoute)
	t.Run("retry", w.checkRetry)
	t.Run("new ServiceAccount", w.checkNewAccount)
	t.Run("egress policy", w.checkEgressPolicy)
	t.Run("export removed", w.checkRemovedExport)
	t.Run("invalid values", w.checkInvalidValues)
	t.Run("outage", w.checkOutage)
}

// checkScaling checks that calls stay local while a pod is ready, that none fails when the last pod terminates or the first
// one returns, and that open raw TCP connections stay where they are.
func (w failoverWorld) checkScaling(t *testing.T) {
	_, b := w.deployBoth(t, "payments")
	startCalls := func() *load.Load {
		return callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=60", "post://"+b.Address(80)+"?rate=30&fresh=true",
			"grpc://"+b.Addresses(80)[1]+"?rate=30", "tcp://"+b.Address(5432)+"?rate=20")
	}
	awaitTCP(t, w.web, b.Address(5432), "payments-b")
	ingress, calls := countIngressConnections(t, w.A), startCalls()
	calls.AwaitCalls(t, callsPerStep)
	calls.Stop(t, load.Want{From: []string{"payments-b:8080", "payments-b:5432"}})
	if n := ingress(); n > 0 {
		t.Errorf("the ingress got %d connections while both sides were ready", n)
	}

	calls = startCalls()
	wantLocalOpen := openTCP(t, w.web, b.Address(5432), "payments-b")
	calls.AwaitCalls(t, callsPerStep)
	b.ListEndpoints(t, b.pod.Terminating())
	got := awaitHTTP(t, w.web, b.Address(80), "200 payments-a:8080", "-H", "Host: payments.shop")
	if !strings.HasSuffix(got.Echo.XFCC, "URI="+webIdentity) || got.Echo.Authority != "payments.shop" {
		t.Errorf("mesh-a's pod saw the identity %q and the Host %q", got.Echo.XFCC, got.Echo.Authority)
	}
	awaitTCP(t, w.web, b.Address(5432), "payments-a")
	awaitSeries(t, w.B, 2, "portolan_failed_over_ports", `destination_service="payments"`, `peer="mesh-a"`, `has_selector="true"`)
	calls.AwaitCalls(t, callsPerStep)
	wantLocalOpen()
	w.B.RemovePod(t, b.pod)
	b.ListEndpoints(t)
	calls.AwaitCalls(t, callsPerStep)

	wantRemoteOpen := openTCP(t, w.web, b.Address(5432), "payments-a")
	next := addBackend(t, w.B, "payments-b2", nil)
	b.ListEndpoints(t, next.Endpoint)
	awaitHTTP(t, w.web, b.Address(80), "200 payments-b2:8080")
	awaitTCP(t, w.web, b.Address(5432), "payments-b2")
	for range 10 { // each switch replaces the clusters under load
		b.ListEndpoints(t, next.Unready())
		awaitHTTP(t, w.web, b.Address(80), "200 payments-a:8080")
		b.ListEndpoints(t, next.Endpoint)
		awaitHTTP(t, w.web, b.Address(80), "200 payments-b2:8080")
	}
	calls.Stop(t, load.Want{From: []string{"payments-a:8080", "payments-a:5432", "payments-b*:8080", "payments-b*:5432"}})
	wantRemoteOpen()
	awaitSeries(t, w.B, 0, "portolan_failed_over_ports")
}

// checkOnePort checks that a port on which the local pod stops listening moves, and that the other port stays.
func (w failoverWorld) checkOnePort(t *testing.T) {
	_, b := w.deployBoth(t, "orders")
	calls := callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=60")
	if err := b.pod.StopContainer(t.Context(), 1); err != nil {
		t.Fatal(err)
	}
	awaitTCP(t, w.web, b.Address(5432), "orders-a")
	calls.AwaitCalls(t, callsPerStep/2)
	calls.Stop(t, load.Want{From: []string{"orders-b:8080"}})
}

// checkNoLoop checks that two meshes that fail over to each other refuse connections if neither has a pod, and that a call
// never returns to its own mesh.
func (w failoverWorld) checkNoLoop(t *testing.T) {
	a, b := w.deployBoth(t, "ledger")
	caller := w.A.AddPod(t, "web", node.PodSpec{Name: "web-a"})
	w.B.Export(t, federationv1alpha1.Export{Service: "ledger.shop.svc"})
	defer w.B.Export(t)
	a.Annotate(t, map[string]string{annotation.KeyFailover: "mesh-b"})
	awaitOffer(t, w.A, "ledger")
	a.ListEndpoints(t)
	awaitHTTP(t, caller, a.Address(80), "200 ledger-b:8080")

	toB := countIngressConnections(t, w.B)
	calls := callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=60&fresh=true", "tcp://"+b.Address(5432)+"?rate=20")
	b.ListEndpoints(t)
	awaitRefusal(t, w.web, b.Address(80))
	awaitRefusal(t, w.web, b.Address(5432))
	calls.Stop(t, load.Want{AnyFailure: true})
	if n := toB(); n > 0 {
		t.Errorf("%d of mesh-b's calls came back to its ingress", n)
	}
	awaitRefusal(t, caller, a.Address(80))
	awaitRefusal(t, caller, a.Address(5432))
}

// checkAccessRule checks that an entry for a local ServiceAccount does not admit the peer's account of the same name.
func (w failoverWorld) checkAccessRule(t *testing.T) {
	a := deploy(t, w.A, "guarded", map[string]string{annotation.KeyAllow: "8080=ns/shop/sa/web; *=ns/shop/sa/web"})
	w.A.Export(t, federationv1alpha1.Export{Service: "guarded.shop.svc"})
	b := createImport(t, w.B, "guarded", "mesh-a")
	awaitHTTP(t, w.web, b.Address(80), "403 not allowed")
	awaitTCP(t, w.web, b.Address(5432), "")

	setRule := func(rule string) {
		w.A.AnnotatePod(t, &node.Pod{Spec: a.pod.Endpoint.Spec}, map[string]string{annotation.KeyAllow: rule})
	}
	setRule("8080=ns/shop/sa/web " + webIdentity + "; *=ns/shop/sa/web")
	awaitHTTP(t, w.web, b.Address(80), "200 guarded-a:8080")
	awaitTCP(t, w.web, b.Address(5432), "")
	setRule("8080=ns/shop/sa/web; *=" + webIdentity)
	awaitTCP(t, w.web, b.Address(5432), "guarded-a")
	awaitHTTP(t, w.web, b.Address(80), "403 not allowed")
}

// checkUnexportedPort checks that only the exported port fails over, and only the ports that the annotation names.
func (w failoverWorld) checkUnexportedPort(t *testing.T) {
	_, b := w.deployBoth(t, "partial", 80)
	b.ListEndpoints(t)
	awaitHTTP(t, w.web, b.Address(80), "200 partial-a:8080")
	awaitRefusal(t, w.web, b.Address(5432))

	w.A.Export(t, federationv1alpha1.Export{Service: "partial.shop.svc"})
	awaitTCP(t, w.web, b.Address(5432), "partial-a")
	b.Annotate(t, map[string]string{annotation.KeyFailover: "mesh-a,80=off"})
	awaitRefusal(t, w.web, b.Address(80))
	b.Annotate(t, map[string]string{annotation.KeyFailover: ""})
	awaitRefusal(t, w.web, b.Address(5432))
}

// checkWeightedRoute checks that a route can send a share of the requests to a Service without a selector, and that exactly
// these requests have the label peer.
func (w failoverWorld) checkWeightedRoute(t *testing.T) {
	_, b := w.deployBoth(t, "split")
	createImport(t, w.B, "split-remote", "mesh-a/split")
	ingress := countIngressConnections(t, w.A)
	w.B.ApplyRoute(t, controlplane.Route{Namespace: clusterpair.Namespace, Name: "split", Parent: controlplane.ServiceRef("split", 80)},
		controlplane.Backends(controlplane.ServiceRef("split", 80, "weight: 90"), controlplane.ServiceRef("split-remote", 80, "weight: 10")))
	awaitHTTP(t, w.web, b.Address(80), "200 split-a:8080")
	labels := []string{`reporter="source"`, `destination_service="split-remote"`, `peer="mesh-a"`}
	awaitSeries(t, w.B, 1, "portolan_requests_total", labels...)

	got := load.Get(t, w.web, "-c", "4", "-n", "1000", "http://"+b.Address(80)+"/").Stop(t, load.Want{From: []string{"split-a:8080", "split-b:8080"}})
	remote := got.Answers["200 split-a:8080"]
	if remote < 50 || remote > 160 || ingress() == 0 { // more than five standard deviations
		t.Errorf("mesh-a got %d of %d requests over %d connections, want about a tenth", remote, got.Requests, ingress())
	}
	awaitSeries(t, w.B, 1+remote, "portolan_requests_total", labels...)
	awaitSeries(t, w.B, 0, "portolan_requests_total", `destination_service="split"`, "peer=")
	awaitSeries(t, w.A, 1+remote, "portolan_requests_total", `reporter="destination"`, `source_service="`+webIdentity+`"`, `destination_service="split"`, `port="8080"`)
}

// checkEgressPolicy checks that calls to the peer leave from the caller's pod, so that a policy can deny one caller. It also
// applies to a pooled connection. An nftables rule on the node does the network plugin's work.
func (w failoverWorld) checkEgressPolicy(t *testing.T) {
	_, b := w.deployBoth(t, "billing")
	denied, batch := w.B.AddPod(t, "web", node.PodSpec{Name: "denied"}), w.B.AddPod(t, "batch", node.PodSpec{Name: "batch"})
	b.ListEndpoints(t)
	awaitHTTP(t, denied, b.Address(80), "200 billing-a:8080")
	awaitHTTP(t, batch, b.Address(80), "200 billing-a:8080")

	calls := callSteadily(t, batch, "http://"+b.Address(80)+"?rate=20", "tcp://"+b.Address(5432)+"?rate=5")
	runNft(t, w.B.Mesh.Netns(), "table inet egress_policy { chain deny { type filter hook forward priority filter; ip saddr "+denied.IP.String()+
		" tcp dport 15443 ct state new reject with tcp reset; }; }")
	defer runNft(t, w.B.Mesh.Netns(), "delete table inet egress_policy")
	awaitTCP(t, denied, b.Address(5432), "")
	awaitHTTP(t, denied, b.Address(80), "503 pod not reached")
	calls.AwaitCalls(t, callsPerStep/6)
	calls.Stop(t, load.Want{From: []string{"billing-a:8080", "billing-a:5432"}})
}

// checkRemovedExport checks that calls fail once the export is removed, and that nothing but TLS has crossed the link.
func (w failoverWorld) checkRemovedExport(t *testing.T) {
	a, b := w.deployBoth(t, "refunds")
	b.ListEndpoints(t)
	awaitHTTP(t, w.web, b.Address(80), "200 refunds-a:8080")
	// Each request of the load starts with these four bytes, after a TCP header with timestamps.
	plaintext := countPackets(t, w.A.Mesh.Netns(), "iifname mesh0 meta l4proto tcp @th,256,32 0x47455420")
	direct := countPackets(t, a.pod.Netns(), "iifname != lo tcp flags syn tcp dport != 15008")
	calls := callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=60", "http://"+b.Address(80)+"?rate=30&fresh=true", "tcp://"+b.Address(5432)+"?rate=20")
	calls.AwaitCalls(t, callsPerStep/2)
	w.A.Export(t)
	awaitRefusal(t, w.web, b.Address(80))
	awaitRefusal(t, w.web, b.Address(5432))
	calls.Stop(t, load.Want{From: []string{"refunds-a:8080", "refunds-a:5432"}, AnyFailure: true})
	if plaintext() > 0 || direct() > 0 {
		t.Errorf("%d requests crossed the link in plaintext, and %d connections reached the application directly", plaintext(), direct())
	}
	wait.For(t, func() string {
		if conn, err := w.A.Mesh.Dial(t.Context(), a.pod.IP.String()+":15008"); err == nil {
			_ = conn.Close()
			return "the pod still listens on port 15008"
		}
		return ""
	})

	// The counter does see plaintext.
	_, _ = w.B.Mesh.Exec(t.Context(), "curl", "-sS", "--max-time", "5", "http://"+w.A.Address+":15444/")
	if plaintext() == 0 {
		t.Error("the counter missed a plaintext request")
	}
}

// checkInvalidValues checks that local calls continue with each invalid value, and that the Service gets an event.
func (w failoverWorld) checkInvalidValues(t *testing.T) {
	_, b := w.deployBoth(t, "typos")
	calls := callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=60", "tcp://"+b.Address(5432)+"?rate=20")
	fixes := map[string]string{"mesh-a/billing/ledger": "a Service in the same namespace", "mesh-a,mesh-c": "list one peer for each port"}
	for _, value := range slices.Sorted(maps.Keys(fixes)) {
		b.Annotate(t, map[string]string{annotation.KeyFailover: value})
		wait.For(t, func() string {
			events := w.B.Kubectl(t, "get", "events", "-n", clusterpair.Namespace, "--field-selector=reason=InvalidAnnotation")
			if !strings.Contains(events, "service/typos") || !strings.Contains(events, fixes[value]) {
				return "events: " + events
			}
			return ""
		})
	}
	b.Annotate(t, map[string]string{annotation.KeyFailover: "mesh-x"})
	readMetrics := func() string {
		page, _ := w.B.Mesh.Exec(t.Context(), "curl", "-sS", "http://"+clusterpair.MetricsAddress+"/metrics")
		return page
	}
	wait.Output(t, waitTimeout, readMetrics, `peer="mesh-x"`)
	calls.AwaitCalls(t, callsPerStep/2)
	calls.Stop(t, load.Want{From: []string{"typos-b:8080", "typos-b:5432"}})
	b.ListEndpoints(t)
	awaitRefusal(t, w.web, b.Address(80))
}

// checkOutage checks that failed-over calls continue while the session is closed, and while the caller's registrar restarts
// without its API server.
func (w failoverWorld) checkOutage(t *testing.T) {
	_, b := w.deployBoth(t, "outage")
	b.ListEndpoints(t)
	awaitHTTP(t, w.web, b.Address(80), "200 outage-a:8080")
	awaitTCP(t, w.web, b.Address(5432), "outage-a")
	wantOpen := openTCP(t, w.web, b.Address(5432), "outage-a")
	calls := callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=30", "post://"+b.Address(80)+"?rate=10&fresh=true", "tcp://"+b.Address(5432)+"?rate=10")
	w.A.Federator.Kill(t)
	wait.Until(t, "mesh-b has noticed the closed session", func() bool { return w.B.ReadPeerStatus(t).Session != "synced" })
	calls.AwaitCalls(t, callsPerStep/2)
	w.B.Server.Stop(t)
	for _, step := range []func() error{
		func() error { return w.B.Mesh.StopRegistrar(t.Context()) }, func() error { return w.B.Mesh.StartRegistrar(t.Context()) },
	} {
		if err := step(); err != nil {
			t.Fatal(err)
		}
		calls.AwaitCalls(t, callsPerStep/2)
	}
	awaitSeries(t, w.B, 2, "portolan_failed_over_ports", `destination_service="outage"`)
	// No cluster exists yet for this ClusterIP, so the new registrar must build it.
	awaitHTTP(t, w.web, b.Addresses(80)[1], "200 outage-a:8080")
	calls.Stop(t, load.Want{From: []string{"outage-a:8080", "outage-a:5432"}})
	wantOpen()
}
