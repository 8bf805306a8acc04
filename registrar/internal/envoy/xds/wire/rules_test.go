package wire_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	routev3 "github.com/envoyproxy/go-control-plane/envoy/config/route/v3"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	routedName = "shop." + domain
	toV1       = "backendRefs: [{MESH, name: v1, port: 8080}]"
)

// routedMesh has a client, and the backends v1 and v2 with one pod each. They respond to /unavailable with 503,
// without reading the body, and never respond to /hang.
type routedMesh struct {
	*mesh
	caller *meshPod
	client *http.Client
	// copies receives the headers of the requests that v2 gets for /mirrored.
	copies chan http.Header
}

func newRoutedMesh(t *testing.T, args ...string) routedMesh {
	t.Helper()
	m := routedMesh{mesh: newMesh(t, args...), copies: make(chan http.Header, 1)}
	m.caller = m.addPod("client-eth0", "client", "")
	m.client = m.caller.newHTTP1Client(t)
	m.client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	for _, name := range []string{"v1", "v2"} {
		pod, key := m.addPod(name+"-eth0", name, "8080"), model.ServiceKey{Namespace: "default", Name: name}
		pod.ServeHTTP(t, "0.0.0.0:8080", http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch {
			case name == "v2" && r.URL.Path == "/mirrored":
				m.copies <- r.Header
			case r.URL.Path == "/unavailable":
				w.Header().Set("Connection", "close") // otherwise the server would first read some of the body
				w.WriteHeader(http.StatusServiceUnavailable)
				return
			case r.URL.Path == "/hang":
				<-r.Context().Done()
			}
			wiretest.Echo(name).ServeHTTP(w, r)
		}))
		c, err := resource.Cluster(resource.ServiceCluster{
			Name: name, SNI: key.ServerName(port.Port{Number: 8080, Protocol: port.HTTP}), Protocol: port.HTTP, Identities: []string{pod.spec.Identity.SPIFFE()},
			TrustDomain: trustDomain, Service: key, Port: 8080, Backend: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		m.xds.SetOnDemand(c)
		m.setEndpoints(name, pod)
	}
	return m
}

func compileRules(tb testing.TB, kind model.RouteKind, rules string) routes.Result {
	tb.Helper()
	set, r := routes.NewSet(model.SharesEnforce), routestest.New(tb, kind, "default/r", "{MESH, name: shop}", rules)
	set.Apply(routes.Batch{Routes: []model.Route{r}})
	return set.Compile(r.Parents[0].Target, nil)
}

func buildRoutedHost(host string, number uint16, r routes.Result) *routev3.VirtualHost {
	return resource.NewRoutedHost(resource.VirtualHost{Name: host, Domains: []string{host, fmt.Sprint(host, ":", number)}, Cluster: host},
		resource.RoutedPort{Service: r.Parent.Service, Number: number, Routes: r.FindPort(number), TrustDomain: trustDomain},
		func(ref model.BackendRef, _ map[string]string) string { return ref.Target.Service.Name })
}

// setHosts replaces the route table, and waits until all requests use it.
func (m routedMesh) setHosts(hosts ...*routev3.VirtualHost) {
	m.Helper()
	marker := fmt.Sprintf("marker-%d.invalid", rand.Uint64())
	m.xds.Set(resource.Routes(resource.RouteTable{Domain: domain, VirtualHosts: append(hosts, resource.NewVirtualHost(resource.VirtualHost{Name: marker, Domains: []string{marker}}))}))
	m.envoy.Eventually("the table is in use", func() bool {
		if rejections := m.xds.NACKs(); len(rejections) > 0 {
			m.Fatalf("Envoy rejected the table: %q", rejections)
		}
		return m.sendRequest(m.client, marker).status == http.StatusServiceUnavailable
	})
	m.xds.Sync() // the marker shows only that the worker of one connection has the table
}

func (m routedMesh) setRules(number uint16, kind model.RouteKind, rules string) {
	m.Helper()
	r := compileRules(m, kind, rules)
	if !r.Statuses[0].Accepted.IsTrue() {
		m.Fatal(r.Statuses[0].Accepted.Message)
	}
	m.setHosts(buildRoutedHost(routedName, number, r))
}

func withTarget(target string) func(*http.Request) {
	return func(r *http.Request) {
		path, query, _ := strings.Cut(target, "?")
		r.URL = &url.URL{Scheme: "http", Host: "placeholder", Opaque: path, RawQuery: query}
	}
}

// A prefix matches whole segments, and any other request gets 404 with the reason.
func TestWireRulePrefix(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t)
	m.setRules(8080, model.HTTPRoute, "{matches: [{path: {value: /api/}}], "+toV1+"}")
	for target, want := range map[string]bool{"/api": true, "/api/x": true, "/api?x": true, "/apix": false, "/": false} {
		got := m.sendRequest(m.client, routedName, withTarget(target))
		refused := got.status == http.StatusNotFound && got.header.Get(resource.ReasonHeader) == outcome.ReasonNoRule
		if want && (got.seen.URI != target || got.seen.Host != routedName) || !want && !refused {
			t.Errorf("%s: got %d %q", target, got.status, got.body)
		}
	}
}

// Header values arrive as written, and a backend's changes follow its rule's changes, with one backend or several.
func TestWireRuleHeaders(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t)
	const backend = `{MESH, name: v1, port: 8080, filters: [{type: URLRewrite, urlRewrite: {hostname: example.org}},
		{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: replaced, value: backend}], add: [{name: added, value: backend}], remove: [dropped]}},
		{type: ResponseHeaderModifier, responseHeaderModifier: {add: [{name: Set-Cookie, value: "a=100%"}]}}]},`
	for _, backends := range []string{backend, backend + backend} {
		m.setRules(8080, model.HTTPRoute, `{backendRefs: [`+backends+`], filters: [{type: ResponseHeaderModifier, responseHeaderModifier: {remove: [X-Server]}},
			{type: RequestHeaderModifier, requestHeaderModifier: {remove: [Removed], add: [{name: added, value: rule}], set: [{name: percent, value: "100%"},
			{name: format, value: "%DOWNSTREAM_LOCAL_ADDRESS%"},
			{name: replaced, value: rule}, {name: dropped, value: rule}]}}]}`)
		got := m.sendRequest(m.client, routedName, func(r *http.Request) {
			r.Header = http.Header{"Removed": {"client"}, "Added": {"client"}, "Percent": {"client"}}
		})
		for name, want := range map[string]string{
			"percent": "100%", "format": "%DOWNSTREAM_LOCAL_ADDRESS%",
			"replaced": "backend", "added": "client,rule,backend", "removed": "", "dropped": "",
		} {
			if value := strings.Join(got.seen.Header.Values(name), ","); value != want {
				t.Errorf("header %s is %q, want %q", name, value, want)
			}
		}
		if got.seen.Host != "example.org" || got.header.Get("Set-Cookie") != "a=100%" || got.header.Get("X-Server") != "" {
			t.Errorf("host %q, and the response headers %v", got.seen.Host, got.header)
		}
	}
}

// A redirect has the port that Gateway API prescribes.
func TestWireRuleRedirect(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t)
	for _, tt := range []struct {
		port               uint16
		redirect, location string
		status             int
	}{
		{8080, "hostname: example.org", "http://example.org:8080/a/b?q", 302},
		{80, "hostname: example.org, statusCode: 301", "http://example.org/a/b?q", 301},
		{8080, "scheme: https, statusCode: 303", "https://HOST:443/a/b?q", 303},
		{80, "scheme: https, statusCode: 307", "https://HOST/a/b?q", 307},
		{8080, "scheme: https, hostname: example.org, statusCode: 308", "https://example.org/a/b?q", 308},
		{8080, "scheme: http", "http://HOST:80/a/b?q", 302},
		{80, "port: 8443, scheme: https", "https://HOST:8443/a/b?q", 302},
		{8080, "port: 80, hostname: example.org", "http://example.org/a/b?q", 302},
		{8080, `path: {type: ReplaceFullPath, replaceFullPath: "/100%25"}`, "http://HOST:8080/100%25?q", 302},
		{8080, "path: {type: ReplacePrefixMatch, replacePrefixMatch: /}", "http://HOST:8080/b?q", 302},
	} {
		m.setRules(tt.port, model.HTTPRoute, "{matches: [{path: {value: /a}}], filters: [{type: RequestRedirect, requestRedirect: {"+tt.redirect+"}}]}")
		got := m.sendRequest(m.client, fmt.Sprint(routedName, ":", tt.port), withTarget("/a/b?q"))
		if location := strings.Replace(got.header.Get("Location"), routedName, "HOST", 1); got.status != tt.status || location != tt.location {
			t.Errorf("%+v: got %d %s", tt, got.status, location)
		}
	}
}

// A rewrite replaces whole segments, keeps the query, and never produces two slashes.
func TestWireRuleRewrite(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t)
	const prefix, whole = "type: ReplacePrefixMatch, replacePrefixMatch: ", "type: ReplaceFullPath, replaceFullPath: "
	for _, tt := range []struct {
		match, rewrite string
		targets        map[string]string
	}{
		{"/s", prefix + "/", map[string]string{"/s": "/", "/s/": "/", "/s?a=1": "/?a=1", "/s/x?a=1": "/x?a=1", "/sx": ""}},
		{"/s/", prefix + `""`, map[string]string{"/s": "/", "/s/x": "/x"}},
		{"/s", prefix + "/t/", map[string]string{"/s": "/t", "/s/": "/t/", "/s/x": "/t/x"}},
		{"/", prefix + "/t", map[string]string{"/x": "/t/x", "/?a": "/t/?a"}},
		{"/", prefix + "/", map[string]string{"/x": "/x"}},
		{"/s", whole + `"/%41%42"`, map[string]string{"/s/x?a=1": "/%41%42?a=1"}},
	} {
		m.setRules(8080, model.HTTPRoute, fmt.Sprintf("{matches: [{path: {value: %s}}], filters: [{type: URLRewrite, urlRewrite: {path: {%s}}}], %s}", tt.match, tt.rewrite, toV1))
		for target, want := range tt.targets {
			if got := m.sendRequest(m.client, routedName, withTarget(target)); got.seen.URI != want || got.seen.Header.Get("x-envoy-original-path") != "" {
				t.Errorf("%s, %s: %q became %d %q, want %q", tt.match, tt.rewrite, target, got.status, got.body, want)
			}
		}
	}
}

// A missing backend's share fails without distorting the other shares, however large the weights are.
func TestWireRuleShares(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t)
	for _, weight := range []int{1, 500_000} {
		m.setRules(8080, model.HTTPRoute, fmt.Sprintf(`{backendRefs: [{MESH, name: v1, port: 8080, weight: %[1]d}, {MESH, name: v2, port: 8080, weight: %[1]d},
			{kind: Bucket, name: b, weight: %[1]d}]}`, weight))
		counts := map[string]int{}
		for range 900 {
			got := m.sendRequest(m.client, routedName)
			counts[fmt.Sprint(got.status, got.seen.Server, got.header.Get(resource.ReasonHeader))]++
		}
		for _, result := range []string{"200v1", "200v2", "500" + outcome.ReasonNoBackend} {
			if counts[result] < 215 || counts[result] > 385 { // six standard deviations
				t.Errorf("weight %d: %v, want 300 of %q", weight, counts, result)
			}
		}
	}
}

// A rule that cannot forward fails its requests, and does not leave them to a later rule.
func TestWireRuleFailsClosed(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t)
	m.setRules(8080, model.HTTPRoute, `{matches: [{path: {value: /filter}}], filters: [{type: ExternalAuth}], `+toV1+`},
		{matches: [{path: {value: /zero}}], backendRefs: [{MESH, name: v1, port: 8080, weight: 0}]}, {matches: [{path: {value: /none}}]}, {`+toV1+`}`)
	for target, want := range map[string]string{"/filter": outcome.ReasonUnknownFilter, "/zero": outcome.ReasonNoBackend, "/none": outcome.ReasonNoBackend} {
		if got := m.sendRequest(m.client, routedName, withTarget(target)); got.status != http.StatusInternalServerError || got.header.Get(resource.ReasonHeader) != want {
			t.Errorf("%s: got %d %v, want 500 and %q", target, got.status, got.header, want)
		}
	}
}

// gRPC methods match by service, by method, and by expressions with or without anchors.
func TestWireRuleMethods(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t)
	for match, want := range map[string][]string{
		"service: a.Pay, method: Get": {"/a.Pay/Get"}, "service: .a.Pay": {"/a.Pay/Get", "/a.Pay/GetAll"}, "method: Get": {"/a.Pay/Get", "/a.Payroll/Get"},
		`type: RegularExpression, service: '^a\.Pay$|b', method: '^Get.+$'`: {"/a.Pay/GetAll"},
	} {
		m.setRules(8080, model.GRPCRoute, "{matches: [{method: {"+match+"}}], "+toV1+"}")
		for _, path := range []string{"/a.Pay/Get", "/a.Pay/GetAll", "/a.Payroll/Get"} {
			if got := m.sendRequest(m.client, routedName, withTarget(path)); (got.status == http.StatusOK) != slices.Contains(want, path) {
				t.Errorf("%s: %s got %d", match, path, got.status)
			}
		}
	}
}

// Envoy copies a request after all changes, so a mirror also gets the headers that were set for the backend. The guide says so.
func TestWireRuleMirrorGetsChanges(t *testing.T) {
	t.Parallel()
	m := newRoutedMesh(t)
	cluster, listener := resource.Mirror()
	m.xds.Set(resource.MirrorCluster("default", resource.MirrorShare(1)), cluster, listener)
	m.xds.Sync()
	m.setRules(8080, model.HTTPRoute, `{filters: [{type: RequestMirror, requestMirror: {backendRef: {MESH, name: v2, port: 8080}}}],
		backendRefs: [{MESH, name: v1, port: 8080, filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: x-backend, value: v1}]}}]}]}`)
	m.sendRequest(m.client, routedName, withTarget("/mirrored"))
	m.envoy.Eventually("the mirror has a copy", func() bool { return len(m.copies) > 0 })
	if got := <-m.copies; got.Get("x-backend") != "v1" {
		t.Errorf("the copy has the headers %v", got)
	}
}

func newGenerator(seed uint64) routestest.Generator {
	return routestest.Generator{Rand: rand.New(rand.NewPCG(seed, 0))}
}

// Envoy accepts every rule that compiles, so that no route can block the table.
func TestWireAcceptsCompiledRules(t *testing.T) {
	t.Parallel()
	m, rounds := newRoutedMesh(t), 30
	if testing.Short() {
		rounds = 2
	}
	for seed := range uint64(rounds) {
		g, hosts := newGenerator(seed), []*routev3.VirtualHost{}
		for i := range 600 {
			kind := []model.RouteKind{model.HTTPRoute, model.HTTPRoute, model.GRPCRoute}[i%3]
			rule := g.PickRule(kind)
			if i%3 == 0 {
				rule = "{matches: [{path: {type: RegularExpression, value: " + g.PickRegex() + "}}]}"
			}
			if r := compileRules(t, kind, rule); len(r.Ports) > 0 {
				hosts = append(hosts, buildRoutedHost(fmt.Sprint("host-", i), 8080, r))
			}
		}
		if len(hosts) < 200 {
			t.Fatalf("seed %d: only %d rules compile", seed, len(hosts))
		}
		m.setHosts(hosts...)
	}
}

// routes.FindRule, which explain shows, selects the same rule as Envoy.
func TestWireFindRuleAgrees(t *testing.T) {
	t.Parallel()
	m, g, matched := newRoutedMesh(t), newGenerator(1), 0
	pick := func(values ...string) string { return values[g.IntN(len(values))] }
	for range 8 {
		var rules []string
		for len(rules) < 30 {
			rule := fmt.Sprintf("{matches: [%s], filters: [{type: RequestRedirect, requestRedirect: {hostname: '%d'}}]}", g.PickMatch(model.HTTPRoute), len(rules))
			if len(compileRules(t, model.HTTPRoute, rule).Ports) > 0 {
				rules = append(rules, rule)
			}
		}
		m.setRules(80, model.HTTPRoute, strings.Join(rules, ","))
		scope := compileRules(t, model.HTTPRoute, strings.Join(rules, ",")).FindPort(80)[0]
		for range 60 {
			request := routes.Request{
				Method: pick("GET", "POST"), Headers: map[string][]string{"host": {routedName}, pick("x-a", "x-b"): strings.Split(pick("1", "v2", "a,b", "", "a b", "b 1"), " ")},
				Path: pick("/", "/a", "/a/", "/a/b", "/ab", "/a/b/c", "/A", "/a//") + pick("", "", "?x-a=1", "?x-a=%31", "?x-a=v2&x-a=1", "?X-B=a,b&x-a"),
			}
			got := m.sendRequest(m.client, routedName, withTarget(request.Path), func(r *http.Request) {
				r.Method, r.Header = request.Method, maps.Clone(request.Headers)
				delete(r.Header, "host")
			})
			want := ""
			if rule, ok := routes.FindRule(scope, request); ok {
				want, matched = "http://"+rule.Rule.Name+request.Path, matched+1
			}
			if location := got.header.Get("Location"); location != want {
				t.Fatalf("%+v: Envoy redirects to %q, want %q; rules:\n%s", request, location, want, strings.Join(rules, "\n"))
			}
		}
	}
	if matched < 100 {
		t.Errorf("only %d requests matched a rule", matched)
	}
}
