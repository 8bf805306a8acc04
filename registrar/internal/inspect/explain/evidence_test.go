package explain_test

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// withCalls returns an edit that gives the facts this many recent calls, of which some have failed in one way.
func withCalls(calls, failed uint64, failure outcome.Failure, more ...func(*explain.Facts)) func(*explain.Facts) {
	return func(f *explain.Facts) {
		f.Evidence = explain.Evidence{Time: f.Time, Calls: calls, Failed: failed}
		if failed > 0 {
			f.Evidence.Failures = map[outcome.Failure]uint64{failure: failed}
		}
		for _, edit := range more {
			edit(f)
		}
	}
}

// A call that has only failed never works. It fails if the cause may still exist, and is unknown if the cause is gone.
func TestEvidence(t *testing.T) {
	t.Parallel()
	const (
		reaches = "default/checkout-7d9f reaches port 9090 of default/payments"
		failed  = "fails [] the last 4 calls from default/checkout-7d9f to port 9090 of default/payments failed, because "
		unknown = "unknown [] cannot confirm that " + reaches + ": "
	)
	silence := func(f *explain.Facts) { f.Evidence.Silent = true }
	runKubeCases(t, func(f *explain.Facts) { *f = newWorkingFacts(t, "payments:9090") }, map[string]kubeCase{
		"all succeeded":    {withCalls(4, 0, ""), "works [] " + reaches + "; the last 4 calls succeeded\n", "recent calls: 4 of 4 succeeded"},
		"some failed":      {withCalls(4, 1, outcome.ServerError), "works [] " + reaches + "; 1 of the last 4 calls failed (the application returned an error)\n", ""},
		"most failed":      {withCalls(4, 3, outcome.BrokenResponse), unknown + "3 of the last 4 calls failed (the response broke off): repeat", ""},
		"recovered":        {withCalls(4, 3, outcome.NoReadyPod), "works [] " + reaches + "; 3 of the last 4 calls failed (no ready pod)\n", ""},
		"undated":          {withCalls(4, 1, outcome.NoReadyPod, func(f *explain.Facts) { f.Evidence.Undated = true }), "works []", "may predate the registrar's start"},
		"hangs":            {withCalls(4, 4, outcome.NoResponse), failed + "the client gave up before a response arrived: check the application", ""},
		"not HTTP":         {withCalls(4, 4, outcome.NotHTTP), failed + "the client uses TLS", "write 9090=tcp"},
		"no request":       {withCalls(4, 0, "", func(f *explain.Facts) { f.Evidence.Delayed = 4 }), "fails [] the last 4 calls never reached the server", "write 9090=tcp"},
		"some rejected":    {withCalls(4, 1, outcome.InvalidRequest), unknown + "1 of the last 4 calls failed (the mesh rejected", "correct the client, or write 9090=tcp"},
		"lacks h2":         {withCalls(4, 4, outcome.ConnectionClosed, func(f *explain.Facts) { f.Service.Route.Protocol = "http" }), failed, "write 9090=h2"},
		"rule not known":   {withCalls(4, 4, outcome.ServerError, func(f *explain.Facts) { f.Pods[1].Access = nil }), failed, ""},
		"cause is known":   {withCalls(4, 4, outcome.PodNotReached, func(f *explain.Facts) { f.Missing = []string{"no Envoy"} }), "fails [] on node1, no Envoy\n", ""},
		"cause is gone":    {withCalls(1, 1, outcome.NoReadyPod), unknown + "the last call failed (no ready pod), but no current cause was found: repeat", ""},
		"pods are new":     {withCalls(4, 4, outcome.ServerError, func(f *explain.Facts) { f.Evidence.Change = "new pods" }), unknown, "but new pods: repeat"},
		"one pod's name":   {withCalls(4, 4, outcome.ServerError, func(f *explain.Facts) { f.Service.Name = "default/p-0.payments" }), "unknown []", "calls to other pods"},
		"only refused":     {func(f *explain.Facts) { f.Evidence.Refusal = outcome.ReasonNotAllowed }, unknown + "earlier calls were refused (not allowed by", ""},
		"counters missing": {func(f *explain.Facts) { f.Evidence.Problem = "timeout" }, unknown + "recent calls could not be read: timeout\n", ""},
		"silent":           {withCalls(4, 0, "", silence), "works [] " + reaches + "; the last 4 calls closed without data from the server, so this result is based on", "received no data"},
		"silent import":    {withCalls(4, 0, "", silence, func(f *explain.Facts) { f.Service.Peer = "b" }), "unknown []", "whether an access rule denies"},
		"TLS scheme":       {func(f *explain.Facts) { f.Call.Scheme = "https" }, "fails [] port 9090 of default/payments is declared as HTTP", "write 9090=tcp"},
	})
}

// Calls to a Kubernetes Service follow the same rule, and only the server's node sees TLS on a pod's HTTP port.
func TestServiceEvidence(t *testing.T) {
	t.Parallel()
	reject := func(account string, calls uint64) func(*explain.Facts) {
		return withCalls(2, 0, "", func(f *explain.Facts) {
			there := newServiceFacts(t, "web")
			there.Node, there.Kube.Endpoints[1].Rejections = "node2", []explain.Rejection{{Account: account, Calls: calls, NotHTTP: 2}}
			f.Kube.Endpoints[1].ServesHTTP = true
			if queries := f.ListQueries(); len(queries) != 1 || queries[0].Node != there.Node {
				t.Errorf("queries: %v", queries)
			}
			f.Learn(there)
		})
	}
	runKubeCases(t, keepFacts, map[string]kubeCase{
		"protocol error": {withCalls(1, 1, outcome.ProtocolError), "fails [] the last call from shop/client to port 80 of the Kubernetes Service shop/web failed", "appProtocol: tcp"},
		"bypass":         {withCalls(1, 1, outcome.ServerError, func(f *explain.Facts) { f.Caller.Services = false }), "unknown [plaintext] the call", ""},
		"all rejected":   {reject("default/checkout", 2), "fails [] the last 2 calls failed at port 8080 of shop/web-2, because the client uses TLS", "write 8080=tcp"},
		"some rejected":  {reject("default/checkout", 5), "unknown [mtls]", "2 of the last 5 calls failed at port 8080"},
		"another caller": {reject("default/other", 2), "works [mtls]", ""},
	})
}

// If a short name leads to another namespace, the first line says so and no part of the answer advises a change there.
func TestFlatNameOfAnotherNamespace(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	edits := map[string]func(*explain.Facts){
		"port not advertised": func(f *explain.Facts) { f.Service.Route = nil },
		"pod has a problem":   func(f *explain.Facts) { f.Pods[0].Fault = "write 9090=h2" },
		"calls failed":        withCalls(1, 1, outcome.NotHTTP),
		"denied": func(f *explain.Facts) {
			f.Pods[0].Access = &explain.PortAccess{Entry: access.Entry{Port: 9090, Origin: access.Origin{Key: "allow"}}}
		},
	}
	for _, name := range slices.Sorted(maps.Keys(edits)) {
		f := newWorkingFacts(t, "payments:9090")
		f.Caller.Pod, f.Call.Reading = "shop/orders", explain.ReadAsFlatName
		f.Pods = append(f.Pods, explain.Pod{Name: "default/payments-4", Outside: true, Fault: "annotate it"})
		edits[name](&f)
		a := g.explain(name, f)
		got := summarize(a)
		if !strings.HasPrefix(got, "fails [] payments is the short hostname of the mesh service default/payments: ") ||
			!strings.HasSuffix(a.Verdict, "if you mean this service, explain payments.default.aether.internal:9090") ||
			strings.Contains(got, "annotate") || strings.Contains(got, "write ") || strings.Contains(got, "to admit") {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// The advice for a call that works does not contradict a warning among its steps.
func TestAdviceWithWarning(t *testing.T) {
	t.Parallel()
	f := newServiceFacts(t, "web")
	withCalls(2, 0, "")(&f)
	if got := explain.Explain(f).Advice; !strings.HasPrefix(got, "nothing needs to change") {
		t.Errorf("without a warning: %q", got)
	}
	f.Kube.Marking = &status.PlanMarkings([]status.UnmarkedPort{{Service: "shop/web", Port: 80, HTTP1: 1}})[0]
	if got := explain.Explain(f).Advice; got != "the call works, but review the warning in the step `port`" {
		t.Errorf("with a warning: %q", got)
	}
}
