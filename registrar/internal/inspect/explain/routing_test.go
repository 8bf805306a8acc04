package explain_test

import (
	"encoding/json"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const stable, canary = "Service shop/stable:80", "Service shop/canary:80"

func newBackend(name string, weight uint32) model.RouteBackend {
	target := model.RouteTarget{Kind: model.KubeTarget, Service: model.ServiceKey{Namespace: "shop", Name: name}}
	return model.RouteBackend{Target: target, Port: 80, Weight: weight}
}

// addRoutes takes the Service's pods, and sends the requests with a header to canary, and a tenth of those for /api.
func addRoutes(t *testing.T, f *explain.Facts) {
	t.Helper()
	route, prefix := model.RouteKey{Kind: model.HTTPRoute, Namespace: "shop", Name: "web"}, model.TextMatch{Type: model.MatchPrefix, Value: "/api"}
	f.Routing = &explain.Routing{Backends: map[string]*explain.Facts{}, Scope: model.RouteScope{Rules: []model.RoutedRule{
		{
			Route: route, Rule: &model.RouteRule{Name: "testers", Backends: []model.RouteBackend{newBackend("canary", 1)}, Timeout: time.Second},
			Match: model.RouteMatch{Path: prefix, Method: "POST", Headers: []model.TextMatch{{Name: "x-canary", Type: model.MatchExact, Value: "\u009b1"}}},
		},
		{Route: route, Index: 1, Match: model.RouteMatch{Path: prefix}, Rule: &model.RouteRule{Name: "1", Backends: []model.RouteBackend{newBackend("stable", 9), newBackend("canary", 1)}}},
	}}}
	for _, name := range []string{"stable", "canary"} {
		b := newServiceFacts(t, name+".shop.svc:80")
		b.IsBackend, b.Kube.Service.Name, b.Kube.Service.Routed, b.Kube.Endpoints = true, "shop/"+name, true, b.Kube.Endpoints[:1]
		b.Kube.Endpoints[0].Pod = "shop/" + name + "-1"
		f.Routing.Backends["Service shop/"+name+":80"] = &b
	}
	f.Kube.Service.Routed, f.Kube.Service.UnmatchedSelector, f.Kube.Endpoints = true, "app=web", nil
	f.Evidence.Problem = explain.RoutingIgnored // as a registrar of v0.6.0 sends it
	f.Request = explain.Request{Path: "/api/x?token=secret"}
}

// The verdict on a port with routes follows the rule that the request matches, and then the backend that does worst.
func TestRoutedVerdicts(t *testing.T) {
	t.Parallel()
	const (
		subject = "GET /api/x from shop/client to port 80 of the Kubernetes Service shop/web "
		matches = subject + "matches spec.rules[1] of HTTPRoute shop/web, "
		fails   = "fails [] " + matches + "and the 10% that it sends to " + canary + " fail: "
	)
	rule := func(f *explain.Facts) *model.RouteRule { return f.Routing.Scope.Rules[1].Rule }
	runKubeCases(t, func(f *explain.Facts) { addRoutes(t, f) }, map[string]kubeCase{
		"split": {keepFacts, "works [mtls] " + matches + "which sends 90% to " + stable + " and 10% to " + canary, "shop/canary-1"},
		"method and header": {func(f *explain.Facts) {
			f.Request.Method, f.Request.Headers = "POST", map[string][]string{"x-canary": {"\u009b1"}}
		}, "works [mtls] POST /api/x", `(POST, path prefix "/api", header x-canary "\u009b1")` + "\ntimes out after 1s"},
		"no rule":    {func(f *explain.Facts) { f.Request.Path = "/apix\x1b" }, `fails [] GET /apix\x1b from`, "gets 404"},
		"no request": {func(f *explain.Facts) { f.Request = explain.Request{} }, "unknown [] the result depends on the request", "--method"},
		"redirect": {
			func(f *explain.Facts) {
				*rule(f) = model.RouteRule{Name: "1", Redirect: &model.RouteRedirect{Status: 302}}
			},
			"unknown [] " + subject + "gets a redirect (302 Found)", "",
		},
		"unsupported filter": {func(f *explain.Facts) { rule(f).Problem = "remove it" }, "fails [] " + subject + "gets 500", "remove it"},
		"no backend for gRPC": {
			func(f *explain.Facts) { rule(f).Backends, f.Routing.Scope.Rules[1].Route.Kind = nil, model.GRPCRoute },
			"fails [] " + subject + "gets the gRPC status Unavailable", "",
		},
		"lost balancing": {
			func(f *explain.Facts) { f.Routing.LostBalancing = map[string]string{canary: "annotate it"} },
			"works [mtls] " + matches, "balancing: \nannotate it",
		},
		"unresolved": {func(f *explain.Facts) { rule(f).Backends[1].Problem = "create it" }, fails + "the caller gets 500: create it", ""},
		"no pods":    {func(f *explain.Facts) { f.Routing.Backends[canary].Kube.Endpoints = nil }, fails + "requests to port 80 of the Kubernetes Service shop/canary get 503", ""},
		"denied": {
			func(f *explain.Facts) {
				f.Routing.Backends[canary].Kube.Endpoints[0].Access = &explain.PortAccess{Entry: access.Entry{Port: 8080, Origin: access.Origin{Key: "allow"}}}
			},
			fails + "the access rule of shop/canary-1 denies", "",
		},
		"denied mirror": {
			func(f *explain.Facts) {
				rule(f).Backends, rule(f).Mirrors = rule(f).Backends[:1], []model.RouteMirror{{BackendRef: newBackend("canary", 0).BackendRef, PerMillion: 1}}
				f.Routing.Backends[canary].Kube.Endpoints[0].Access = &explain.PortAccess{Entry: access.Entry{Port: 8080, Origin: access.Origin{Key: "allow"}}}
			},
			"works [mtls] " + matches, "its copies do not reach the mirror " + canary + ": the access rule of shop/canary-1 denies",
		},
		"timeouts": {func(f *explain.Facts) {
			f.Routing.Backends[canary].Evidence = explain.Evidence{Calls: 2, Failed: 2, Failures: map[outcome.Failure]uint64{outcome.Timeout: 2}}
		}, fails + "the last 2 calls", "raise the route's timeouts"},
		"some failures": {
			func(f *explain.Facts) {
				f.Routing.Backends[canary].Evidence = explain.Evidence{Calls: 9, Failed: 1, Failures: map[outcome.Failure]uint64{outcome.ServerError: 1}}
			},
			"works [mtls] " + matches, "shop/canary with mutual TLS; 1 of the last 9 calls failed",
		},
		"plaintext":       {func(f *explain.Facts) { leaveMesh(&f.Routing.Backends[canary].Kube.Endpoints[0]) }, "unknown [mixed] " + matches, "in plaintext"},
		"too many":        {func(f *explain.Facts) { delete(f.Routing.Backends, canary) }, "unknown [mtls] " + matches, "was not checked"},
		"outdated rules":  {func(f *explain.Facts) { f.Routing.Problem = "rejected" }, "unknown [] rejected; under the routes", ""},
		"TLS":             {func(f *explain.Facts) { f.Call.Scheme = "https" }, "fails []", "do not apply, because https:// sends TLS"},
		"caller bypasses": {func(f *explain.Facts) { f.Caller.ExcludePorts = []uint16{80} }, "unknown [plaintext]", "do not apply, because the call bypasses"},
	})
}

// A route of a mesh hostname checks the pods that it selects, and a request that selects pods itself has no route.
func TestRoutedHostname(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string]func(parent, backend *explain.Facts){
		"works [] GET /api/x":                func(_, _ *explain.Facts) {},
		"fail: its selector matches no pod":  func(_, b *explain.Facts) { b.HasSelector, b.Pods = true, nil },
		"does not match any mesh service":    func(_, b *explain.Facts) { b.Service, b.Pods = nil, nil },
		"is declared as raw TCP":             func(_, b *explain.Facts) { b.Service.Route.Protocol = "tcp" },
		"because the request selects pods":   func(f, _ *explain.Facts) { f.Request.Headers = map[string][]string{"x-aether-pod": {"a"}} },
		"the Host header decides where the ": func(f, _ *explain.Facts) { f.Request.Headers = map[string][]string{"host": {"a"}} },
	} {
		routed, f, backend := newServiceFacts(t, "web:80"), newWorkingFacts(t, "payments:9090"), newWorkingFacts(t, "payments:9090")
		addRoutes(t, &routed)
		f.Routing, f.Request, backend.IsBackend = routed.Routing, routed.Request, true
		f.Routing.Backends[stable], f.Routing.Backends[canary] = &backend, &backend
		edit(&f, &backend)
		if got := summarize(explain.Explain(f)); !strings.Contains(got, want) {
			t.Errorf("want %q, got\n%s", want, got)
		}
	}
}

// A backend gets the logged failures of the requests that reached it, and the parent those that its routes refused. The
// request, which may hold credentials, is not among the facts that are printed.
func TestRoutedFailures(t *testing.T) {
	t.Parallel()
	f := newServiceFacts(t, "web:80")
	addRoutes(t, &f)
	f.AddFailures(`{"source_pod":"shop/client","dialled":"web","address":"10.96.0.5:80","called":"http://shop/web:80","code":404,"reason":"no route matches"}
{"source_pod":"shop/client","dialled":"10.96.0.5:80","called":"http://shop/canary:80","code":504,"flags":"UT"}`)
	if got := f.Failures; len(got) != 1 || !strings.HasPrefix(got[0].Result, "404, the request matches no rule") {
		t.Errorf("the parent has %v", got)
	}
	if got := f.Routing.Backends[canary].Failures; len(got) != 1 || !strings.HasPrefix(got[0].Result, "504, the route's timeout expired") {
		t.Errorf("the backend has %v", got)
	}
	if data, err := json.Marshal(f); err != nil || strings.Contains(string(data)+summarize(explain.Explain(f)), "secret") {
		t.Errorf("the query is printed, or %v", err)
	}
}

// The request has the target's path, and errors do not repeat a header.
func TestParseRequest(t *testing.T) {
	t.Parallel()
	for target, want := range map[string]string{
		"web:80": "", "shop/web": "", "http://web": "/", "http://u:p@web:80/a/b?c=d#e": "/a/b?c=d", "svc/web:80/a": "/a", "web:80?a": "/?a",
	} {
		r, err := explain.ParseRequest(target, "post", []string{"X-A: 1", "x-a:2:3"})
		if err != nil || r.Path != want || r.Method != "POST" || strings.Join(r.Headers["x-a"], " ") != "1 2:3" {
			t.Errorf("%s: %+v, %v", target, r, err)
		}
	}
	if _, err := explain.ParseRequest("web", "", []string{"Bearer secret"}); err == nil || strings.Contains(err.Error(), "secret") {
		t.Errorf("a header without a colon: %v", err)
	}
	if _, err := explain.ParseRequest("web", "GET /", nil); err == nil {
		t.Error("a method with a space is accepted")
	}
}
