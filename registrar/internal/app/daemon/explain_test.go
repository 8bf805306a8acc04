package daemon

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// newClientPod returns an attached pod that serves nothing.
func newClientPod(netns string) model.Pod {
	p := newPod("c1", "10.1.0.2", netns)
	p.Name, p.Service.Name, p.Identity.Account, p.Default, p.Ports = "checkout-1", "checkout", "checkout", 0, nil
	return p
}

// The command explains a call with facts from the running registrar. The verdict stays on the first line, however long
// it is.
func TestExplainCommand(t *testing.T) {
	netns := netnstest.New(t)
	r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{newClientPod(netns.Path)} })
	r.start(t)
	explainCall := func(args ...string) (int, string, string) {
		return registrar.Run(append([]string{"explain", "--admin-socket", r.cfg.AdminSocket}, args...)...)
	}
	code, out, errText := explainCall("default/checkout-1", "payments:8080")
	first, missing := "the data plane on node1 is not ready", r.publisher.Missing()+"; "+r.names.Missing()
	if code != report.ExitFailure || !strings.HasPrefix(out, first+"\nnext: "+missing+"\n") || errText != "registrar: the call fails\n" {
		t.Errorf("exit status %d, %q, %q", code, out, errText)
	}
	code, out, _ = explainCall("-o", "json", "checkout-1", "payments:8080")
	var doc report.ExplainDoc
	if err := json.Unmarshal([]byte(out), &doc); err != nil || code != report.ExitFailure || doc.Summary != first ||
		doc.Verdict != "payments is interpreted as a mesh hostname: on node1, "+missing || doc.Facts.Caller.Pod != "default/checkout-1" {
		t.Errorf("exit status %d, %v, %s", code, err, out)
	}
	for _, tt := range []struct{ pod, call, want string }{
		{"ghost-1", "payments", `no pod "ghost-1" runs here`},
		{"checkout-1", "payments:0", `"payments:0": port "0": must not be 0`},
	} {
		if code, out, errText := explainCall(tt.pod, tt.call); code != 1 || out != "" || !strings.Contains(errText, tt.want) {
			t.Errorf("%s calls %s: exit status %d, %q, %q", tt.pod, tt.call, code, out, errText)
		}
	}
}

// A registrar that has not synced the services yet reports that, and what it is waiting for.
func TestExplainTooEarly(t *testing.T) {
	r := newRunner(t, func(runConfig) []model.Pod { return nil })
	t.Cleanup(r.close)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	w := httptest.NewRecorder()
	r.adminRoutes().ServeHTTP(w, httptest.NewRequestWithContext(ctx, http.MethodGet, status.ExplainPath, nil))
	if got := w.Body.String(); w.Code != http.StatusServiceUnavailable || got != "the registrar has just started and has not loaded the services yet: try again\n" {
		t.Errorf("status %d, %q", w.Code, got)
	}
}

// The facts from the running registrar produce the right verdict. The test treats Envoy and mesh DNS as running,
// although they are not.
func TestExplainFacts(t *testing.T) {
	netns, other := netnstest.New(t), netnstest.New(t)
	idle := newPod("c2", "10.1.0.3", other.Path)
	idle.Name, idle.Service.Name, idle.Hops = "idle-1", "idle", map[uint16]model.Hop{}
	r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{newClientPod(netns.Path), idle} })
	r.start(t)
	record := func(name, address, service string, health model.Health, ports ...port.Port) model.Endpoint {
		ep := newRecord(newPod(name, address, ""), "")
		ep.PodName, ep.Node, ep.Service.Name, ep.Default, ep.Ports = name, "node2", service, ports[0].Number, nil
		for _, p := range ports {
			ep.Ports = append(ep.Ports, model.PortStatus{Port: p, Health: health})
		}
		return ep
	}
	web, grpc, raw := port.Port{Number: 8080, Protocol: port.HTTP}, port.Port{Number: 9090, Protocol: port.H2}, port.Port{Number: 5432, Protocol: port.TCP}
	shop := record("shop-1", "10.2.0.7", "till", model.Healthy, web)
	shop.Service.Namespace, shop.Identity.Namespace = "shop", "shop"
	rival := record("rival-1", "10.2.0.4", "rival", model.Healthy, web)
	contested := record("contested-1", "10.2.0.4", "contested", model.Healthy, web)
	rival.Node, rival.Since = "node3", time.Unix(1, 0)
	publishRecords(t, r,
		record("payments-1", "10.2.0.1", "payments", model.Healthy, raw, web), record("payments-2", "10.2.0.2", "payments", model.Healthy, web, grpc),
		record("stock-1", "10.2.0.3", "stock", model.Unhealthy, web), record("ending-1", "10.2.0.5", "ending", model.Draining, web),
		shop, rival, contested,
	)
	wait.Until(t, "the services are known", func() bool { return r.publisher.Count() == 6 })

	explained := func(call string, edit func(*explain.Facts)) explain.Answer {
		facts, err := r.collectFacts(t.Context(), "checkout-1", call)
		if err != nil {
			t.Fatal(err)
		}
		facts.Missing = nil
		facts.LearnRules("node2", nil)
		facts.LearnRules("node3", nil)
		edit(&facts)
		return explain.Explain(facts)
	}
	asIs := func(*explain.Facts) {}
	wait.Until(t, "the starting registrar has programmed the capture", func() bool { return explained("payments", asIs).Works })
	wait.For(t, func() string { // it may verify the capture once more
		netns.Exec(t, "nft", "flush ruleset")
		if got := explained("payments", asIs).Verdict; !strings.Contains(got, "traffic capture for default/checkout-1 is incomplete: table inet portolan is missing") {
			return "without a capture: " + got
		}
		return ""
	})
	captured := func(f *explain.Facts) { f.Caller.Capture = "" }
	for _, tt := range []struct {
		call  string
		works bool
		want  string
	}{
		{"payments", true, "default/checkout-1 reaches port 8080 of default/payments"},
		{"payments.default:8080", true, "reaches port 8080 of"},
		{"payments:9090", true, "reaches port 9090 of"},
		{"payments:5432", true, "reaches port 5432 of"},
		{"payments:7777", false, `no pod of default/payments advertises port 7777, only 5432=tcp,8080,9090=h2: call one of the service's ports`},
		{"payments:80", false, "port 80 is not the default port of default/payments"},
		{"stock", false, "no pod of default/stock serves port 8080: default/stock-1: it is not Ready, or nothing listens"},
		{"ending", false, "default/ending-1: it is terminating"},
		{"contested", false, "contested.default.aether.internal does not match any mesh service: default/contested-1: its address 10.2.0.4 belongs to default/rival-1 on node3"},
		{"till", false, "till.default.aether.internal does not match any mesh service: call till.shop.aether.internal"},
		{"till.shop.svc:8080", false, "call till.shop.aether.internal:8080"},
		{"till.example.org", false, "config.aether.io/host-routing"},
		{"till.shop", true, "reaches port 8080 of shop/till"},
		{"ghost", false, "ghost is interpreted as a mesh hostname: ghost.default.aether.internal does not match any mesh service"},
	} {
		if got := explained(tt.call, captured); got.Works != tt.works || !strings.Contains(got.Verdict, tt.want) {
			t.Errorf("%s: works %t, %s\nwant %s\n%+v", tt.call, got.Works, got.Verdict, tt.want, got.Steps)
		}
	}
	if got := explained("payments", captured); !strings.HasPrefix(got.Steps[3].Text, "payments.default.aether.internal resolves to 198.1") {
		t.Errorf("name: %+v", got.Steps[3])
	}
	// Apply the fixes: delete the stale pod, and start a replacement for the terminating pod.
	if err := r.backend.Withdraw(t.Context(), rival.UID, rival.Generation); err != nil {
		t.Fatal(err)
	}
	publishRecords(t, r, record("ending-2", "10.2.0.6", "ending", model.Healthy, web))
	for _, call := range []string{"contested", "ending"} {
		wait.Until(t, call+" works after the fix", func() bool { return explained(call, captured).Works })
	}
	const want = `default/idle-1: the pod advertises "8080", but nothing listens on port 8080 at an address that the mesh uses, so no requests are sent there`
	wait.Until(t, "a pod of this node says why it gets no requests", func() bool {
		return strings.Contains(explained("idle", captured).Verdict, want)
	})
}

// Raw TCP to a service's VIP reaches its port, even without mesh DNS, but HTTP does not. Only addresses outside the VIP
// ranges bypass the mesh.
func TestExplainAddress(t *testing.T) {
	netns := netnstest.New(t)
	r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{newClientPod(netns.Path)} })
	r.start(t)
	payments := newRecord(newPod("c2", "10.2.0.1", ""), "")
	payments.Node, payments.PodName = "node2", "payments-1"
	payments.Ports = append([]model.PortStatus{{Number: 5432, Protocol: port.TCP, Health: model.Healthy}}, payments.Ports...)
	publishRecords(t, r, payments)
	wait.Until(t, "the service is known", func() bool { return r.publisher.Count() == 1 })
	service := r.publisher.Services()[0]
	to := func(a netip.Addr, number uint16) string { return netip.AddrPortFrom(a, number).String() }
	for _, tt := range []struct {
		call  string
		works bool
		want  string
	}{
		{to(service.VIP4, 5432), true, "default/checkout-1 reaches port 5432 of default/payments"},
		{to(service.VIP6, 5432), true, "default/checkout-1 reaches port 5432 of default/payments"},
		{to(service.VIP4, 8080), false, "requests with an IP address in the Host header get 404: call payments.aether.internal:8080"},
		{to(service.VIP4.Prev(), 5432), false, service.VIP4.Prev().String() + " does not match any mesh service: "},
		{"10.2.0.1:5432", false, "to port 5432 of default/payments-1 bypasses the mesh"},
	} {
		facts, err := r.collectFacts(t.Context(), "checkout-1", tt.call)
		if err != nil {
			t.Fatal(err)
		}
		facts.Missing, facts.Caller.Capture, facts.Caller.NoNames = nil, "", tt.works
		facts.LearnRules("node2", nil)
		if got := explain.Explain(facts); got.Works != tt.works || !strings.Contains(got.Verdict, tt.want) {
			t.Errorf("%s: works %t, %s\nwant %s", tt.call, got.Works, got.Verdict, tt.want)
		}
	}
}
