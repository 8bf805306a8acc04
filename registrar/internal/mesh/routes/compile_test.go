package routes_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/routestest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	wholePay = "{SERVICE, name: pay}"
	payHTTP  = "{SERVICE, name: pay, namespace: shop, port: 80}"
	toV1     = "{backendRefs: [{name: v1, port: 80}]}"
)

func newTarget(kind model.TargetKind, namespace, name string) model.RouteTarget {
	return model.RouteTarget{Kind: kind, Service: model.ServiceKey{Namespace: namespace, Name: name}}
}

// lookupSpec gives almost every Service an HTTP port, a gRPC port, a raw TCP port and an unmarked port.
func lookupSpec(key model.ServiceKey) services.Spec {
	out := services.Spec{Exists: key.Name != "ghost", Labeled: key.Namespace != "outside"}
	if !out.Exists {
		return out
	}
	out.Unusable = map[string]services.Reason{"headless": services.Headless, "headless-out": services.Headless, "out": services.OptedOut}[key.Name]
	out.IsOptedOut = strings.HasSuffix(key.Name, "out")
	out.Ports = []services.PortSpec{
		{Name: "http", Number: 80, Protocol: port.HTTP}, {Name: "grpc", Number: 9090, Protocol: port.H2}, {Number: 5432, Protocol: port.TCP}, {Name: "web", Number: 3000},
	}
	if key.Name == "unmarked" {
		out.Ports = out.Ports[2:]
	}
	return out
}

func newRoute(t *testing.T, key, parents, rules string) model.Route {
	t.Helper()
	return routestest.New(t, model.HTTPRoute, key, parents, rules)
}

// compile returns the result for the first route's first parent. The routes are ordered by age.
func compile(grants []model.Grant, all ...model.Route) routes.Result {
	for i := range all {
		all[i].Created = time.Unix(int64(i), 0)
	}
	set := routes.NewSet(model.SharesEnforce)
	set.Apply(routes.Batch{Routes: all, Grants: grants})
	return set.Compile(all[0].Parents[0].Target, lookupSpec)
}

func checkCondition(t *testing.T, what string, got routes.Condition, reason routes.Reason, message string) {
	t.Helper()
	if got.Reason != reason || !strings.Contains(got.Message, message) {
		t.Errorf("%s: got %s %q, want %s %q", what, got.Reason, got.Message, reason, message)
	}
}

// findRule returns the name of the rule for a request, "404", or "pods" if no route applies.
func findRule(r routes.Result, number uint16, request routes.Request) string {
	scope, ok := routes.FindScope(r.FindPort(number), request.Namespace)
	if !ok {
		return "pods"
	}
	if rule, ok := routes.FindRule(scope, request); ok {
		return rule.Name()
	}
	return "404"
}

// A route applies to the port that it names, and otherwise to the HTTP ports. Its condition says why it applies to none.
func TestAttachment(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		parent  string
		ports   []uint16
		reason  routes.Reason
		message string
	}{
		{wholePay, []uint16{80, 9090}, routes.Accepted, "Service shop/pay"},
		{"{SERVICE, name: pay, sectionName: grpc}", []uint16{9090}, routes.Accepted, ""},
		{"{SERVICE, name: pay, port: 3000}", []uint16{3000}, routes.Accepted, ""},
		{"{SERVICE, name: pay, namespace: ops, port: 80}", []uint16{80}, routes.Accepted, "for the mesh's callers in namespace shop"},
		{"{SERVICE, name: pay, port: 7777}", nil, routes.NoMatchingParent, "spec.parentRefs[0].port: 7777 is not a TCP port of Service shop/pay; use 80 (http) or 9090 (grpc) or 3000"},
		{"{SERVICE, name: pay, port: 80, sectionName: grpc}", nil, routes.NoMatchingParent, `80 with sectionName "grpc"`},
		{"{SERVICE, name: pay, port: 5432}", nil, routes.UnsupportedValue, "5432 of Service shop/pay is declared as raw TCP"},
		{"{SERVICE, name: pay, namespace: ops, port: 3000}", nil, routes.UnsupportedValue, "a route in another namespace cannot mark it"},
		{"{SERVICE, name: unmarked}", nil, routes.NoMatchingParent, "has no port that is marked as HTTP"},
		{"{SERVICE, name: ghost}", nil, routes.NoMatchingParent, "Service shop/ghost does not exist"},
		{"{SERVICE, name: headless}", nil, routes.UnsupportedValue, "is headless"},
		{"{SERVICE, name: out}", nil, routes.UnsupportedValue, "has opted out"},
		{"{SERVICE, name: pay, namespace: outside}", nil, routes.NoMatchingParent, "kubectl label namespace outside"},
		{"{MESH, name: pay}", []uint16{routes.OtherPorts}, routes.Accepted, ""},
		{"{MESH, name: pay, port: 7777}", []uint16{7777}, routes.Accepted, ""},
		{"{MESH, name: pay, sectionName: http}", nil, routes.NoMatchingParent, "use port"},
	} {
		r := compile(nil, newRoute(t, "shop/r", tt.parent, toV1))
		checkCondition(t, tt.parent, r.Statuses[0].Accepted, tt.reason, tt.message)
		if got := slices.Sorted(maps.Keys(r.Ports)); !slices.Equal(got, tt.ports) || r.Unlabeled != strings.Contains(tt.parent, "outside") {
			t.Errorf("%s: ports %v and unlabeled %t, want the ports %v", tt.parent, got, r.Unlabeled, tt.ports)
		}
	}
}

// The share of an unusable backend stays in the rule and fails, and an unusable mirror is left out.
func TestBackends(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		backend string
		reason  routes.Reason
		message string
	}{
		{"name: v1, port: 3000", routes.ResolvedRefs, ""},
		{"name: ghost, port: 80", routes.BackendNotFound, "spec.rules[0].backendRefs[0].name: Service shop/ghost does not exist; create it"},
		{"name: v1, port: 81", routes.BackendNotFound, "backendRefs[0].port: 81 is not a TCP port of Service shop/v1"},
		{"name: v1, port: 5432", routes.UnsupportedProtocol, "declared as raw TCP"},
		{"name: headless, port: 80", routes.InvalidKind, "is headless"},
		{"name: v1", routes.InvalidKind, "port is missing"},
		{"kind: Bucket, name: v1, port: 80", routes.InvalidKind, `kind: "Bucket" in the group ""`},
		{"MESH, name: v1, port: 80", routes.InvalidKind, "a MeshService cannot be a backend of Service shop/pay"},
		{"name: ghost, namespace: ops, port: 80", routes.RefNotPermitted, "create a ReferenceGrant there from HTTPRoute in shop"},
	} {
		r := compile(nil, newRoute(t, "shop/r", payHTTP, fmt.Sprintf(
			"{backendRefs: [{%[1]s}, {name: v2, port: 80, weight: 0}], filters: [{type: RequestMirror, requestMirror: {backendRef: {%[1]s}}}]}", tt.backend)))
		checkCondition(t, tt.backend, r.Statuses[0].ResolvedRefs, tt.reason, tt.message)
		rule, usable := r.Ports[80][0].Rules[0].Rule, tt.reason == routes.ResolvedRefs
		if len(rule.Backends) != 1 || (rule.Backends[0].Problem == "") != usable || (len(rule.Mirrors) == 1) != usable || !r.Statuses[0].Accepted.IsTrue() {
			t.Errorf("%s: rule %+v, and %+v", tt.backend, rule, r.Statuses[0].Accepted)
		}
	}
}

func newGrant(kind model.RouteKind, from string, to model.RouteTarget) model.Grant {
	return model.Grant{Key: model.GrantKey{Namespace: to.Service.Namespace, Name: "g"}, From: []model.RouteKey{{Kind: kind, Namespace: from}}, To: []model.RouteTarget{to}}
}

// A route that affects all callers needs exactly the right grant for a backend elsewhere. A caller's own route needs none.
func TestGrants(t *testing.T) {
	t.Parallel()
	const rule = "{backendRefs: [{name: api, namespace: ops, port: 80}]}"
	for i, tt := range []struct {
		grant model.Grant
		want  bool
	}{
		{newGrant(model.HTTPRoute, "shop", newTarget(model.KubeTarget, "ops", "api")), true},
		{newGrant(model.HTTPRoute, "shop", newTarget(model.KubeTarget, "ops", "")), true},
		{newGrant(model.HTTPRoute, "shop", newTarget(model.KubeTarget, "ops", "other")), false},
		{newGrant(model.HTTPRoute, "shop", newTarget(model.KubeTarget, "shop", "")), false},
		{newGrant(model.HTTPRoute, "shop", newTarget(model.MeshTarget, "ops", "")), false},
		{newGrant(model.HTTPRoute, "other", newTarget(model.KubeTarget, "ops", "")), false},
		{newGrant(model.GRPCRoute, "shop", newTarget(model.KubeTarget, "ops", "")), false},
	} {
		r := compile([]model.Grant{tt.grant}, newRoute(t, "shop/r", payHTTP, rule), newRoute(t, "caller/r", payHTTP, rule))
		if r.Statuses[0].ResolvedRefs.IsTrue() != tt.want || !r.Statuses[1].ResolvedRefs.IsTrue() {
			t.Errorf("grant %d: %+v, want %t and true", i, r.Statuses, tt.want)
		}
	}
}

// Matches are ordered as Gateway API says, and equal matches by the age of their routes.
func TestPrecedence(t *testing.T) {
	t.Parallel()
	r := compile(nil,
		newRoute(t, "shop/older", payHTTP, "{name: all}, {name: same, matches: [{path: {value: /same}}]}"),
		newRoute(t, "shop/newer", payHTTP, `{name: same, matches: [{path: {value: /same/}}]}, {name: query, matches: [{queryParams: [{name: q, value: "1"}]}]},
			{name: header, matches: [{headers: [{name: H, value: "1"}]}]}, {name: method, matches: [{method: PUT}]}, {name: prefix, matches: [{path: {value: /a}}]},
			{name: regex, matches: [{path: {type: RegularExpression, value: "/a/?x?"}}]}, {name: exact, matches: [{path: {type: Exact, value: /a}}]}`))
	for _, tt := range [][4]string{
		{"PUT", "/a?q=1", "1", "newer/exact"},
		{"PUT", "/a/x", "1", "newer/regex"},
		{"PUT", "/a/y", "1", "newer/prefix"},
		{"PUT", "/b?q=1", "1", "newer/method"},
		{"GET", "/b?q=1", "1", "newer/header"},
		{"GET", "/b?q=1", "", "newer/query"},
		{"GET", "/ab", "", "older/all"},
		{"GET", "/same", "", "older/same"},
	} {
		if got := findRule(r, 80, routes.Request{Method: tt[0], Path: tt[1], Headers: map[string][]string{"h": {tt[2]}}}); got != "shop/"+tt[3] {
			t.Errorf("%q: got %s", tt, got)
		}
	}
}

// A GRPCRoute takes its port from the HTTPRoutes of its namespace, and from no others.
func TestConflict(t *testing.T) {
	t.Parallel()
	r := compile(nil, newRoute(t, "shop/a", payHTTP, toV1), newRoute(t, "shop/whole", wholePay, toV1), newRoute(t, "caller/own", payHTTP, toV1),
		routestest.New(t, model.GRPCRoute, "shop/grpc", payHTTP, toV1))
	checkCondition(t, "same port", r.Statuses[0].Accepted, routes.Conflicted, "GRPCRoute shop/grpc applies to the same port")
	checkCondition(t, "all ports", r.Statuses[1].Accepted, routes.Accepted, "except on the ports that have a GRPCRoute")
	got := []string{findRule(r, 80, routes.Request{Path: "/"}), findRule(r, 9090, routes.Request{Path: "/"}), findRule(r, 80, routes.Request{Path: "/", Namespace: "caller"})}
	if want := []string{"shop/grpc/0", "shop/whole/0", "caller/own/0"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// A route in another namespace replaces the parent's routes for that namespace alone, and claims no port.
func TestCallersRoute(t *testing.T) {
	t.Parallel()
	callers := newRoute(t, "web/r", "{MESH, name: pay, namespace: shop}", "{matches: [{path: {value: /a}}]}")
	r := compile(nil, callers, newRoute(t, "shop/r", "{MESH, name: pay, port: 80}", "{}"), newRoute(t, "ops/r", "{MESH, name: pay, namespace: shop, port: 81}", "{}"))
	for _, tt := range []struct {
		namespace string
		port      uint16
		want      string
	}{{"web", 80, "404"}, {"web", 82, "404"}, {"web2", 80, "shop/r/0"}, {"web2", 81, "pods"}, {"ops", 81, "ops/r/0"}, {"ops", 80, "shop/r/0"}} {
		if got := findRule(r, tt.port, routes.Request{Namespace: tt.namespace, Path: "/b"}); got != tt.want {
			t.Errorf("%+v: got %s", tt, got)
		}
	}
	if !slices.Equal(r.Claimed, []uint16{80}) {
		t.Errorf("claimed %v", r.Claimed)
	}
}

// An unsupported value or an exceeded limit refuses only the route that has it.
func TestBadRouteAffectsOnlyItself(t *testing.T) {
	t.Parallel()
	large := fmt.Sprintf("{matches: [%s], filters: [{type: RequestHeaderModifier, requestHeaderModifier: {set: [{name: a, value: %s}]}}], backendRefs: [%s]}",
		strings.Repeat("{},", 64), strings.Repeat("v", 4096), strings.Repeat("{name: v1, port: 80},", 16))
	for _, tt := range []struct {
		count         int
		rule, message string
	}{
		{1, `{timeouts: {request: soon}}`, `"soon" is not a duration`},
		{routes.MaxRoutes, "{}", "namespace shop would attach 129 routes to Service shop/pay, and the limit is 128"},
		{16, "{matches: [" + strings.Repeat("{},", 64) + "]}", "1025 matches"},
		{1, large, "bytes of rules"},
	} {
		all := []model.Route{newRoute(t, "shop/first", payHTTP, toV1)}
		for i := range tt.count {
			all = append(all, newRoute(t, fmt.Sprint("shop/r", i), payHTTP, tt.rule))
		}
		r := compile(nil, append(all, newRoute(t, "caller/last", payHTTP, toV1))...)
		for i, s := range r.Statuses {
			if i == tt.count {
				checkCondition(t, tt.message, s.Accepted, routes.UnsupportedValue, tt.message)
			} else {
				checkCondition(t, s.Route.String(), s.Accepted, routes.Accepted, "")
			}
		}
	}
}

// After any changes, compiling only the parents that TakeChanged returns gives the results of a new Set.
func TestChangesAreComplete(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewPCG(3, 4))
	pickKey := func() model.ServiceKey {
		return model.ServiceKey{Namespace: []string{"shop", "ops"}[random.IntN(2)], Name: fmt.Sprint("s", random.IntN(3))}
	}
	deleted := map[model.ServiceKey]bool{}
	lookup := func(key model.ServiceKey) services.Spec {
		if deleted[key] {
			key.Name = "ghost"
		}
		return lookupSpec(key)
	}
	set, results, current, grants := routes.NewSet(model.SharesEnforce), map[model.RouteTarget]routes.Result{}, map[model.RouteKey]model.Route{}, map[model.GrantKey]model.Grant{}
	for step := range 500 {
		parent, backend, own := pickKey(), pickKey(), pickKey()
		r := newRoute(t, own.String(), fmt.Sprintf("{SERVICE, namespace: %s, name: %s}", parent.Namespace, parent.Name),
			fmt.Sprintf("{backendRefs: [{namespace: %s, name: %s, port: 80}]}", backend.Namespace, backend.Name))
		g := newGrant(model.HTTPRoute, own.Namespace, model.RouteTarget{Kind: model.KubeTarget, Service: backend})
		switch random.IntN(6) {
		case 0:
			delete(current, r.Key)
			set.Apply(routes.Batch{DeletedRoutes: []model.RouteKey{r.Key}})
		case 1:
			deleted[backend] = !deleted[backend]
			set.MarkService(backend)
		case 2:
			grants[g.Key] = g
			set.Apply(routes.Batch{Grants: []model.Grant{g}})
		case 3:
			delete(grants, g.Key)
			set.Apply(routes.Batch{DeletedGrants: []model.GrantKey{g.Key}})
		default:
			current[r.Key] = r
			set.Apply(routes.Batch{Routes: []model.Route{r}})
		}
		for _, changed := range set.TakeChanged(lookup) {
			if results[changed] = set.Compile(changed, lookup); !set.Has(changed) {
				delete(results, changed)
			}
		}
		fresh, want := routes.NewSet(model.SharesEnforce), map[model.RouteTarget]routes.Result{}
		fresh.Apply(routes.Batch{Routes: slices.Collect(maps.Values(current)), Grants: slices.Collect(maps.Values(grants))})
		for _, p := range fresh.ListParents() {
			want[p] = fresh.Compile(p, lookup)
		}
		if !reflect.DeepEqual(results, want) {
			t.Fatalf("step %d: got %+v\nwant %+v", step, results, want)
		}
	}
}

// A route counts once for each port, but the ports that another namespace names do not count against it.
func TestLimitsCountPorts(t *testing.T) {
	t.Parallel()
	var ports string
	for i := range 17 {
		ports += fmt.Sprintf("{MESH, name: pay, namespace: shop, port: %d},", 1+i)
	}
	rule := "{matches: [" + strings.Repeat("{},", 64) + "]}"
	r := compile(nil, newRoute(t, "other/r", ports, rule), newRoute(t, "shop/r", "{MESH, name: pay}", rule))
	checkCondition(t, "16 ports", r.Statuses[15].Accepted, routes.Accepted, "")
	checkCondition(t, "17 ports", r.Statuses[16].Accepted, routes.UnsupportedValue, "1088 matches")
	if got := findRule(r, 1, routes.Request{Path: "/"}); got != "shop/r/0" {
		t.Errorf("the parent's own route on a port that another namespace names: got %s", got)
	}
}

// The newest routes of a namespace that exceeds its budget are refused, until an older route makes room.
func TestNamespaceBudget(t *testing.T) {
	t.Parallel()
	var b routes.Batch
	for i := range routes.MaxNamespaceSize/routes.MaxSize + 1 {
		r := newRoute(t, fmt.Sprint("shop/r", i), fmt.Sprintf("{MESH, name: s%d}", i), "{}")
		r.Size = routes.MaxSize
		b.Routes = append(b.Routes, r)
	}
	set, newest := routes.NewSet(model.SharesEnforce), b.Routes[len(b.Routes)-1].Parents[0].Target
	set.Apply(b)
	set.Apply(routes.Batch{Routes: []model.Route{newRoute(t, "web/r", "{MESH, namespace: shop, name: "+newest.Service.Name+"}", "{}")}})
	statuses := set.Compile(newest, nil).Statuses
	checkCondition(t, "newest", statuses[0].Accepted, routes.UnsupportedValue, "the routes of namespace shop would exceed the limit of 8388608 bytes")
	checkCondition(t, "another namespace", statuses[1].Accepted, routes.Accepted, "")
	set.TakeChanged(nil)
	set.Apply(routes.Batch{DeletedRoutes: []model.RouteKey{b.Routes[0].Key}})
	if !slices.Contains(set.TakeChanged(nil), newest) || !set.Compile(newest, nil).Statuses[0].Accepted.IsTrue() {
		t.Error("the newest route is not accepted after a deletion")
	}
}
