package explain_test

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// The answer for a port with request entries names the entry that decides the request, or says what depends on the request.
func TestRequestEntries(t *testing.T) {
	t.Parallel()
	const rule = "9090=mesh; 9090 /admin=ns/ops/sa/cli; 9090 POST /orders/*=none"
	const users = "9090=none; 9090 GET /users/*/orders=mesh; 9090 /*/avatar=mesh"
	override, upgrade := map[string][]string{"x-http-method-override": {"POST"}}, map[string][]string{"upgrade": {"websocket"}}
	for _, tt := range []struct {
		key, rule    string
		request      explain.Request
		result, text string
	}{
		{annotation.KeyAllow, rule, explain.Request{Path: "/orders/1?token=secret"}, "works", `GET /orders/1 is admitted by "9090=mesh" in inbound.aether.io/allow on the pod`},
		{
			annotation.KeyAllow, rule,
			explain.Request{Path: "/admin/x"},
			"fails",
			`denies GET /admin/x from ns/default/sa/checkout on port 9090 because of "9090 /admin=ns/ops/sa/cli" in inbound.aether.io/allow on the pod: ` +
				"admit it: kubectl",
		},
		{annotation.KeyAllow, rule, explain.Request{Method: "POST", Path: "/orders/1"}, "fails", `because of "9090 POST /orders/*=none"`},
		{annotation.KeyAllow, rule, explain.Request{Method: "POST", Path: "/orders/1"}, "fails", `9090 POST /orders/*=ns/default/sa/checkout"`},
		{annotation.KeyAllow, rule, explain.Request{Path: "//ADMIN"}, "fails", "which also covers similar spellings"},
		{annotation.KeyAllow, rule, explain.Request{Path: "/a/../b"}, "fails", "such as one with a dot segment, must pass every entry of the port): normalize"},
		{annotation.KeyAllow, rule, explain.Request{Path: "/", Headers: override}, "fails", "overrides its method must pass every entry of the port): remove the header"},
		{annotation.KeyAllow, rule, explain.Request{Method: "PUT", Headers: upgrade}, "fails", "overrides its method"},
		{annotation.KeyAllow, rule, explain.Request{Path: "/", Headers: upgrade}, "works", "GET / is admitted"},
		{annotation.KeyAllow, rule, explain.Request{}, "unknown", "admits only some requests: inbound.aether.io/allow on the pod denies POST /orders/* and /admin, and admits all other requests"},
		{annotation.KeyAllow, "9090=mesh; 9090 /a=ns/default/sa/*", explain.Request{}, "works", "admitted by every entry of"},
		{annotation.KeyAllow, "9090=none; 9090 /a=ns/ops/sa/*", explain.Request{}, "fails", "explain a URL with the path"},
		{annotation.KeyAllow, users, explain.Request{Path: "/users/ann%40example.com/orders"}, "works", `admitted by "9090 GET /users/*/orders=mesh"`},
		{
			annotation.KeyAllow, users,
			explain.Request{Path: "/users/a%20b/orders?token=secret"},
			"fails",
			`("9090 GET /users/*/orders=mesh" nearly matches, but "*" does not admit the segment "a%20b"): send only`,
		},
		{annotation.KeyAllow, users, explain.Request{Path: "/users/a%2Fb/orders"}, "fails", "admits in that segment\n"},
		{annotation.KeyAllow, users, explain.Request{Path: "/a;b/avatar"}, "fails", "admits in that segment\n"},
		{annotation.KeyAllow, users, explain.Request{Path: "/users/7/Orders"}, "fails", "nearly matches, but admits only its exact spelling): use that entry's"},
		{annotation.KeyAllow, users, explain.Request{Method: "POST", Path: "/users/7/orders"}, "fails", "nearly matches, but the method is POST"},
		{annotation.KeyAllow, users, explain.Request{Path: "/other"}, "fails", "; 9090 GET /other=ns/default/sa/checkout;"},
		{annotation.KeyDryRun, rule, explain.Request{Path: "/admin"}, "works", "would deny GET /admin from ns/default/sa/checkout"},
		{annotation.KeyDryRun, rule, explain.Request{}, "works", "the dry run depends on the request"},
	} {
		f := newWorkingFacts(t, "payments:9090")
		f.Request = tt.request
		setRules(&f, resolveRule(t, annotations{tt.key: tt.rule}, nil))
		if got := summarize(explain.Explain(f)); !strings.HasPrefix(got, tt.result) || !strings.Contains(got, tt.text) || strings.Contains(got, "secret") {
			t.Errorf("%s with %+v: want %s and %q, got\n%s", tt.rule, tt.request, tt.result, tt.text, got)
		}
	}
}

// Plaintext and raw TCP must pass every entry, whatever the path is, and TLS does not pass at all.
func TestRequestEntriesWithoutHTTP(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string]func(*explain.Facts, *status.PodPort){
		"(plaintext must pass every entry of the port)": func(f *explain.Facts, _ *status.PodPort) { bypassMesh(f, "10.1.0.7") },
		"(raw TCP must pass every entry of the port)":   func(_ *explain.Facts, p *status.PodPort) { p.Protocol = "tcp" },
		"make it an HTTP port":                          func(f *explain.Facts, _ *status.PodPort) { f.Call.Scheme = "https" },
	} {
		f, declared := newServiceFacts(t, "web.shop.svc:80"), status.PodPort{Port: 8080, Protocol: "http"}
		f.Request.Path = "/"
		edit(&f, &declared)
		pod := forgetRules(&f)[0]
		namespace, name, _ := strings.Cut(pod.Pod, "/")
		rule := resolveRule(t, annotations{annotation.KeyAllow: "8080=anyone; 8080 /admin=none"}, nil)
		f.LearnRules(pod.Node, []status.Attachment{{Namespace: namespace, Pod: name, Ports: []status.PodPort{declared}, Access: rule}})
		if got := summarize(explain.Explain(f)); !strings.HasPrefix(got, "fails") || !strings.Contains(got, want) {
			t.Errorf("want %q, got\n%s", want, got)
		}
	}
}

// A route's backend judges the request's path, unless the route rewrites it.
func TestRequestEntriesOfBackend(t *testing.T) {
	t.Parallel()
	f := newServiceFacts(t, "web.shop.svc:80")
	addRoutes(t, &f)
	setRules(f.Routing.Backends[canary], resolveRule(t, annotations{annotation.KeyAllow: "8080=mesh; 8080 /api=none"}, nil))
	if a := explain.Explain(f); !a.Denied || !strings.Contains(a.Verdict, "denies GET /api/x from") {
		t.Errorf("without a rewrite: %s", summarize(a))
	}
	f.Routing.Scope.Rules[1].Rule.Rewrite = &model.PathChange{Value: "/"}
	if a := explain.Explain(f); !a.Unknown || !strings.Contains(a.Verdict, "admits only some requests") {
		t.Errorf("with a rewrite: %s", summarize(a))
	}
}
