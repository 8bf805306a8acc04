package explain_test

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
)

// A misplaced key replaces the verdict if it explains the failure, and is appended if the call falls back to plaintext.
func TestMisplacedKeys(t *testing.T) {
	t.Parallel()
	ofCaller, ofTarget := []explain.Misplaced{{OfCaller: true, Problem: "move the key"}}, []explain.Misplaced{{Problem: "move the key"}}
	byHostname := func(edit func(*explain.Facts)) func(*explain.Facts) {
		return func(f *explain.Facts) {
			*f = newWorkingFacts(t, "payments:9090")
			edit(f)
		}
	}
	runKubeCases(t, keepFacts, map[string]kubeCase{
		"hostname, caller":     {byHostname(func(f *explain.Facts) { f.Caller.Fault, f.Misplaced = "no key", ofCaller }), "fails", "the mesh: move the key\n"},
		"hostname, no service": {byHostname(func(f *explain.Facts) { f.Service, f.Pods, f.Misplaced = nil, nil, ofTarget }), "fails [] no pod serves", ":9090: move the key\n"},
		"hostname, other pod":  {byHostname(func(f *explain.Facts) { f.Misplaced = ofTarget }), "works", withoutCalls + "\n"},
		"Service, caller":      {func(f *explain.Facts) { bypassMesh(f, "10.1.0.9"); f.Misplaced = ofCaller }, "unknown [plaintext]", "; move the key\n"},
		"Service, endpoint":    {func(f *explain.Facts) { leaveMesh(&f.Kube.Endpoints[0]); f.Misplaced = ofTarget }, "works [mixed]", "; move the key\n"},
		"Service, other fault": {func(f *explain.Facts) { f.Missing, f.Misplaced = []string{"no Envoy"}, ofTarget }, "fails", "no Envoy\n"},
	})
}

// A misplaced key does not make the result certain if Envoy may have other routes than the registrar.
func TestMisplacedKeyWithOutdatedRoutes(t *testing.T) {
	t.Parallel()
	routed, f, backend := newServiceFacts(t, "web:80"), newWorkingFacts(t, "payments:9090"), newWorkingFacts(t, "payments:9090")
	addRoutes(t, &routed)
	backend.IsBackend, backend.HasSelector, backend.Pods = true, true, nil
	f.Routing, f.Request, f.Pods, f.Misplaced = routed.Routing, routed.Request, nil, []explain.Misplaced{{Problem: "move the key"}}
	f.Routing.Backends[stable], f.Routing.Backends[canary], f.Routing.Problem = &backend, &backend, "rejected"
	if got := explain.Explain(f); !got.Unknown || got.Works || !strings.Contains(got.Verdict, "no pod serves") {
		t.Errorf("want an unknown result that names the key, got\n%s", summarize(got))
	}
}
