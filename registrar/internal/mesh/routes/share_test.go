package routes_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/routes"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// lookupDualStack is like lookupSpec, with two ClusterIPs.
func lookupDualStack(key model.ServiceKey) services.Spec {
	out := lookupSpec(key)
	out.ClusterIPs = []netip.Addr{netip.IPv4Unspecified(), netip.IPv6Unspecified()}
	return out
}

// listParents returns parentRefs to the parents s0, s1 and so on.
func listParents(count int, fields string) (refs string) {
	for i := range count {
		refs += fmt.Sprintf("{%s, name: s%d},", fields, i)
	}
	return refs
}

// newHeavyRoute returns a route that takes about 1 MiB for each port and IP family.
func newHeavyRoute(t *testing.T, key, parents string) model.Route {
	t.Helper()
	r := newRoute(t, key, parents, "{matches: ["+strings.Repeat("{path: {type: RegularExpression, value: '/[a-z]{211}'}},", 32)+"]}")
	if got := routes.EstimateMemory(&r); got.Own < 1<<20*97/100 || got.Own+got.Foreign > 2<<20 {
		t.Fatalf("the route takes %+v; adjust its size", got)
	}
	return r
}

// shared is a Set whose results are compiled as a registrar does it.
type shared struct {
	*routes.Set
	lookup  routes.LookupFunc
	results map[model.RouteTarget]routes.Result
}

// newShared returns a Set with routes that are ordered by age.
func newShared(mode model.ShareMode, lookup routes.LookupFunc, all ...model.Route) *shared {
	for i := range all {
		all[i].Created = time.Unix(int64(i), 0)
	}
	s := &shared{Set: routes.NewSet(mode), lookup: lookup, results: map[model.RouteTarget]routes.Result{}}
	s.apply(routes.Batch{Routes: all})
	return s
}

func (s *shared) apply(b routes.Batch) {
	s.Apply(b)
	for _, parent := range s.TakeChanged(s.lookup) {
		if s.results[parent] = s.Compile(parent, s.lookup); !s.Has(parent) {
			delete(s.results, parent)
		}
	}
}

// wantRefused checks which routes have a parentRef that is not accepted, and that Envoy gets none of their rules for it.
func (s *shared) wantRefused(t *testing.T, want ...string) {
	t.Helper()
	refused := map[string]bool{}
	for _, r := range s.results {
		for _, status := range r.Statuses {
			if !status.Accepted.IsTrue() {
				refused[status.Route.Namespace+"/"+status.Route.Name] = true
			}
			if hasRules(r, status.Route) != status.Accepted.IsTrue() {
				t.Errorf("the rules of %s contradict %+v", r.Parent, status)
			}
		}
	}
	if got := slices.Sorted(maps.Keys(refused)); !slices.Equal(got, want) {
		t.Errorf("%q are refused, want %q", got, want)
	}
}

func hasRules(r routes.Result, route model.RouteKey) bool {
	return slices.ContainsFunc(slices.Concat(slices.Collect(maps.Values(r.Ports))...), func(scope model.RouteScope) bool {
		return slices.ContainsFunc(scope.Rules, func(rule model.RoutedRule) bool { return rule.Route == route })
	})
}

// Routes with many regular expressions for many ports are refused, or only reported, until they are deleted.
func TestShareModes(t *testing.T) {
	t.Parallel()
	rule := "{matches: [" + strings.Repeat("{path: {type: RegularExpression, value: '/api/v1/orders/[0-9]+'}},", 64) + "]},"
	for _, tt := range []struct {
		mode    model.ShareMode
		effect  model.ShareEffect
		reason  routes.Reason
		message string
		refused []string
	}{
		{model.SharesEnforce, model.ShareRefused, routes.UnsupportedValue, "spec.rules: this route needs", []string{"ops/r0", "ops/r1", "ops/r2", "ops/r3"}},
		{model.SharesWarn, model.ShareWarned, routes.Accepted, "The route applies to Service ops/s0. It will be refused once shares are enforced", nil},
	} {
		var all []model.Route
		var keys []model.RouteKey
		for i := range 4 {
			all = append(all, newRoute(t, fmt.Sprint("ops/r", i), listParents(32, "SERVICE"), rule+rule))
			keys = append(keys, all[i].Key)
		}
		s := newShared(tt.mode, lookupDualStack, append(all, newRoute(t, "ops/small", wholePay, toV1), newRoute(t, "shop/r", wholePay, toV1))...)
		s.wantRefused(t, tt.refused...)
		const cause = "MiB in every node's Envoy, and does not fit into the share of 32 MiB that namespace ops has for the routes of Services; remove matches"
		checkCondition(t, string(tt.mode), s.results[all[0].Parents[0].Target].Statuses[0].Accepted, tt.reason, tt.message)
		checkCondition(t, string(tt.mode), s.results[all[0].Parents[0].Target].Statuses[0].Accepted, tt.reason, cause)
		got := s.ListExcesses(model.KubeTarget)
		if len(got) != 1 || got[0].Namespace != "ops" || got[0].Effect != tt.effect || !strings.HasPrefix(got[0].Message, "HTTPRoute r0 needs ") ||
			!strings.Contains(got[0].Message, cause) || !strings.Contains(got[0].Message, "routes that do not fit: 4") {
			t.Errorf("%s: the excesses are %+v", tt.mode, got)
		}
		if s.apply(routes.Batch{DeletedRoutes: keys}); len(s.ListExcesses(model.KubeTarget)) > 0 {
			t.Errorf("%s: an excess outlives its routes", tt.mode)
		}
	}
}

// A route counts for each parent, port and IP family, and for both tables of a mesh hostname.
func TestShareCountsCopies(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		fields  string
		lookup  routes.LookupFunc
		fitting int
	}{
		{"SERVICE, port: 80", lookupSpec, 32},
		{"SERVICE", lookupSpec, 16},
		{"SERVICE", lookupDualStack, 8},
		{"MESH, port: 80", nil, 8},
		{"MESH", nil, 1},
	} {
		t.Run(fmt.Sprint(tt.fields, tt.fitting), func(t *testing.T) {
			newShared(model.SharesEnforce, tt.lookup, newHeavyRoute(t, "ops/r", listParents(tt.fitting, tt.fields))).wantRefused(t)
			newShared(model.SharesEnforce, tt.lookup, newHeavyRoute(t, "ops/r", listParents(tt.fitting+1, tt.fields))).wantRefused(t, "ops/r")
		})
	}
}

// One namespace can have the routes of the benchmark, even on dual-stack Services.
func TestShareHoldsBenchmark(t *testing.T) {
	t.Parallel()
	const rules = `{matches: [{headers: [{name: x-canary, value: "true"}]}], backendRefs: [{name: service-0001, port: 80}, {name: service-0002, port: 80}]},
		{matches: [{path: {value: /reports}}], timeouts: {request: 5s}, backendRefs: [{name: service-0001, port: 80}]}, {backendRefs: [{name: service-0001, port: 80}]}`
	r := newRoute(t, "shop/service-0001", listParents(1000, "SERVICE, port: 80"), rules)
	newShared(model.SharesEnforce, lookupDualStack, r).wantRefused(t)
}

// The oldest routes stay, and a deletion makes room on other parents.
func TestShareOldestFirst(t *testing.T) {
	t.Parallel()
	older, newer := newHeavyRoute(t, "ops/z", listParents(16, "SERVICE")), newHeavyRoute(t, "ops/a", wholePay)
	s := newShared(model.SharesEnforce, lookupSpec, older, newer)
	s.wantRefused(t, "ops/a")
	s.apply(routes.Batch{DeletedRoutes: []model.RouteKey{older.Key}})
	s.wantRefused(t)
}

// When the total is exhausted, the namespaces that use the most lose their newest routes, however new the others are. Routes
// beyond a share take nothing from the total.
func TestTotalIsDividedEvenly(t *testing.T) {
	t.Parallel()
	all := []model.Route{newHeavyRoute(t, "ops/huge", listParents(32, "SERVICE"))}
	for _, namespace := range []string{"a", "b", "c"} {
		all = append(all, newHeavyRoute(t, namespace+"/old", listParents(12, "SERVICE")), newHeavyRoute(t, namespace+"/new", listParents(4, "SERVICE")))
	}
	newShared(model.SharesEnforce, lookupSpec, all...).wantRefused(t, "ops/huge")

	s := newShared(model.SharesEnforce, lookupSpec, append(all, newHeavyRoute(t, "shop/r", listParents(4, "SERVICE")))...)
	s.wantRefused(t, "c/new", "ops/huge")
	if got := s.ListExcesses(model.KubeTarget); len(got) != 2 || got[0].Namespace != "c" || !strings.Contains(got[0].Message, "the total of 96 MiB") {
		t.Errorf("the excesses are %+v", got)
	}
}

// A route counts against its own namespace, wherever its parent is. The parent's owner cannot displace that namespace's other
// routes by enlarging the parent.
func TestShareOfCallersRoute(t *testing.T) {
	t.Parallel()
	var isEnlarged bool
	lookup := func(key model.ServiceKey) services.Spec {
		if isEnlarged && key.Namespace == "ops" {
			return lookupDualStack(key)
		}
		return lookupSpec(key)
	}
	s := newShared(model.SharesEnforce, lookup, newHeavyRoute(t, "shop/callers", listParents(8, "SERVICE, namespace: ops")),
		newHeavyRoute(t, "shop/own", listParents(8, "SERVICE")), newHeavyRoute(t, "ops/own", listParents(8, "SERVICE")))
	s.wantRefused(t)
	isEnlarged = true
	s.MarkService(model.ServiceKey{Namespace: "ops", Name: "s0"})
	s.apply(routes.Batch{})
	s.wantRefused(t, "shop/callers")
}

// A refused route neither takes a port from an HTTPRoute, nor withdraws a port that a caller's route needs.
func TestRefusalSparesOtherRoutes(t *testing.T) {
	t.Parallel()
	const unmarked = "{SERVICE, namespace: ops, name: s0, port: 3000}"
	huge := newHeavyRoute(t, "ops/huge", listParents(32, "SERVICE")+unmarked)
	huge.Key.Kind = model.GRPCRoute
	s := newShared(model.SharesEnforce, lookupSpec, huge, newRoute(t, "ops/small", "{SERVICE, name: s0, port: 80}", toV1), newRoute(t, "shop/r", unmarked, toV1))
	s.wantRefused(t, "ops/huge")
}

// The results depend only on the current routes and Services, and not on the order of their changes.
func TestSharesHaveNoHistory(t *testing.T) {
	t.Parallel()
	random, dualStack, current, limited := rand.New(rand.NewPCG(5, 6)), map[model.ServiceKey]bool{}, map[model.RouteKey]model.Route{}, 0
	lookup := func(key model.ServiceKey) services.Spec {
		if dualStack[key] {
			return lookupDualStack(key)
		}
		return lookupSpec(key)
	}
	pickNamespace := func() string { return fmt.Sprint("n", random.IntN(5)) }
	s := newShared(model.SharesEnforce, lookup)
	for step := range 150 {
		r := newHeavyRoute(t, fmt.Sprint(pickNamespace(), "/r", random.IntN(4)), listParents(1+random.IntN(5), "SERVICE")+listParents(1, "SERVICE, namespace: "+pickNamespace()))
		r.Created = time.Unix(random.Int64N(5), 0)
		switch parent := r.Parents[0].Target.Service; random.IntN(5) {
		case 0:
			delete(current, r.Key)
			s.apply(routes.Batch{DeletedRoutes: []model.RouteKey{r.Key}})
		case 1:
			dualStack[parent] = !dualStack[parent]
			s.MarkService(parent)
			s.apply(routes.Batch{})
		default:
			current[r.Key] = r
			s.apply(routes.Batch{Routes: []model.Route{r}})
		}
		fresh := newShared(model.SharesEnforce, lookup)
		fresh.apply(routes.Batch{Routes: slices.Collect(maps.Values(current))})
		got, want := s.ListExcesses(model.KubeTarget), fresh.ListExcesses(model.KubeTarget)
		if !reflect.DeepEqual(s.results, fresh.results) || !slices.Equal(got, want) {
			t.Fatalf("step %d: the results differ from a new Set's; the excesses are %+v, want %+v", step, got, want)
		}
		if strings.Contains(fmt.Sprint(got), "the total") {
			limited++
		}
	}
	if limited == 0 {
		t.Error("no step exhausted the total")
	}
}
