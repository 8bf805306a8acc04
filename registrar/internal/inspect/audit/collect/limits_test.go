package collect

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
)

// The report has each entry of a port's rate limits once, and adds up the nodes' excess. A caller whose
// requests were all limited is still allowed, and the proposal is the same as without limits.
func TestRateLimits(t *testing.T) {
	t.Parallel()
	web := buildCall(payments(), "8080", "http")
	web.SourceNamespace, web.SourceService = "shop", "web"
	buildReport := func(limits string, count metrics.InboundCount) audit.Report {
		p := newPod(t, "payments-1", "", "")
		p.Access.Limits, _ = annotation.ResolveRateLimits(annotation.AccessSource{Pod: map[string]string{annotation.KeyRateLimit: limits}}, nil)
		f := newFacts("node", p)
		f.Calls[web], f.LastCalls = count, map[stats.Call]LastCall{web: {Passed: noon()}}
		return f.BuildReport("")
	}
	limited := buildReport("8080=5; 8080 each=1 dry-run; 9090=7", metrics.InboundCount{Passed: 4, Limited: 4, WouldBeLimited: 3})
	older := buildReport("", metrics.InboundCount{Passed: 2})
	merged := audit.Merge(limited, older, limited)
	var text strings.Builder
	if err := merged.Print(&text); err != nil {
		t.Fatal(err)
	}
	const want = `
    rate limit: 8080=5 (endpoint.aether.io/rate-limit on the pod)
    rate limit: 8080 each=1 dry-run (endpoint.aether.io/rate-limit on the pod)
    ns/shop/sa/web  allowed  2 passed, 8 rate limited, 6 would be limited, last seen <2m ago
  note: a rate limit names port 9090,`
	if !strings.Contains(text.String(), want) {
		t.Errorf("got\n%s", text.String())
	}
	if diff := cmp.Diff(older.Propose(noon()), limited.Propose(noon())); diff != "" {
		t.Error(diff)
	}
	merged.Services[0].Ports[0].Callers[0].Open = true
	merged.KeepSince(noon().Add(time.Minute))
	if got := merged.Services[0].Ports[0].Callers[0]; got.Limited+got.WouldBeLimited > 0 {
		t.Errorf("after the cutoff, the caller has %+v", got)
	}
}

// Envoy's counters outlive a dry run, but its excess is no longer shown. A limit on a port that the pod does not declare is
// listed as a port only if that port has callers.
func TestStaleRateLimits(t *testing.T) {
	t.Parallel()
	p := newPod(t, "payments-1", "", "")
	p.Access.Limits, _ = annotation.ResolveRateLimits(annotation.AccessSource{Pod: map[string]string{annotation.KeyRateLimit: "80=5; 9090=7"}}, nil)
	f := newFacts("node", p)
	f.Calls[callFrom("web", "9090")] = metrics.InboundCount{Passed: 4, WouldBeLimited: 3}
	wantText(t, f.BuildReport(""), `
shop/payments, calls since 2026-01-02 11:00:00 UTC
  note: a rate limit names port 80, which the pods do not declare and nobody has called
  port 8080: *=anyone (the default)
  port 9090: *=anyone (the default)
    rate limit: 9090=7 (endpoint.aether.io/rate-limit on the pod)
    ns/shop/sa/web  allowed  4 passed
  other ports: *=anyone (the default)
`)
}

// A limited port keeps its rule in the text if any pod declares it, as in a rollout that adds the port.
func TestLimitOnPortOfOnePod(t *testing.T) {
	t.Parallel()
	older := newPod(t, "payments-1", "", "")
	older.Access.Limits = annotation.RateLimits{{Port: 9090, Rate: 7}}
	newer := older
	newer.Services.ContainerPorts = []uint16{9090}
	report := audit.Merge(newFacts("node1", older).BuildReport(""), newFacts("node2", newer).BuildReport(""))
	var text strings.Builder
	if err := report.Print(&text); err != nil || !strings.Contains(text.String(), "port 9090: *=anyone") {
		t.Errorf("got %v and\n%s", err, &text)
	}
}
