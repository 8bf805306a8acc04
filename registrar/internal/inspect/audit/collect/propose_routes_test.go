package collect

import (
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/routeaccess"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// routedCase is a route from port 8080 of shop/payments to port 9090 of beta/canary, on another node. The parent's dry run has seen web
// at / and /api, cli at /admin, and nobody at /env.
type routedCase struct {
	route routeaccess.Rule
	// rule and dryRun are the canary's, and callers have called it.
	rule, dryRun string
	callers      []string
	// want has accounts without "ns/shop/sa/".
	want, warning, problem string
}

// read returns the report for a namespace.
func (c routedCase) read(t *testing.T, namespace string) audit.Report {
	t.Helper()
	port := routeaccess.Port{Parent: "Service shop/payments:80", Namespace: "shop", TrustDomain: trustDomain}
	var f Facts
	if namespace == "shop" {
		pod := newPod(t, "one", "", "8080=none; 8080 /env=none; 8080 /admin=none; 8080 /api=none; 8080 /api/keys=none")
		f = newFacts("node1", pod)
		f.addRequests(pod, "web", "/", "/api")
		f.addRequests(pod, "cli", "/admin")
		route := c.route
		route.Match, route.Backends = model.MatchPrefix, append(route.Backends, routeaccess.Backend{Name: "canary", Namespace: "beta"})
		port.Rules = []routeaccess.Rule{route}
		port.Members = []routeaccess.Member{{Namespace: "shop", Service: "payments", Port: 8080}, {Backend: "stable", Namespace: "shop", Service: "payments", Port: 8080}}
	} else {
		pod, other := newPod(t, "two", c.rule, c.dryRun), newPod(t, "three", "", "")
		pod.Namespace, pod.Service, pod.Services.Name = "beta", model.ServiceKey{Namespace: "beta", Name: "canary"}, "canary"
		other.Namespace, other.Services.Name = "beta", "unrelated"
		f = newFacts("node2", pod, other)
		for _, account := range c.callers {
			call := callFrom(account, "9090")
			call.DestinationNamespace, call.DestinationService = "beta", "canary"
			f.Calls[call] = metrics.InboundCount{Passed: 1}
		}
		port.Members = []routeaccess.Member{{Backend: "canary", Namespace: "beta", Service: "canary", Port: 9090}}
	}
	r := f.BuildReport(namespace)
	r.Routes = []routeaccess.Port{port}
	return r
}

func (c routedCase) propose(t *testing.T, s audit.Selection) []audit.Proposal {
	t.Helper()
	r, err := c.read(t, s.Namespace).FollowRoutes(s, func(namespace string) (audit.Report, error) { return c.read(t, namespace), nil })
	if err != nil {
		t.Fatal(err)
	}
	return r.SelectProposals(r.Propose(noon()), s)
}

// The proposal for a route's parent comes with one for each backend, which is the same if the user asks for the backend.
func TestProposeForBackends(t *testing.T) {
	t.Parallel()
	const same = "9090=web; 9090 /env=none; 9090 /api=web; 9090 /admin=cli; 9090 /api/keys=none"
	all := routeaccess.Rule{Path: "/"}
	rewrite := func(from, to string) routeaccess.Rule {
		return routeaccess.Rule{Path: from, Rewrite: to, RewritesPrefix: true}
	}
	for name, tt := range map[string]routedCase{
		"no traffic":   {route: all, want: same, warning: "have not called it: ns/shop/sa/cli and ns/shop/sa/web"},
		"same callers": {route: all, callers: []string{"web", "cli"}, want: same, warning: "only a dry run with these paths"},
		"direct caller": {
			route: all, callers: []string{"job"}, want: strings.Replace(same, "web", "job web", 1),
			warning: "refuses GET / from ns/shop/sa/job", problem: "ns/shop/sa/job called port 9090 but not the route's parent",
		},
		"one path":            {route: routeaccess.Rule{Path: "/api"}, want: "9090=none; 9090 /api=web; 9090 /api/keys=none"},
		"one path of a split": {route: routeaccess.Rule{Path: "/api", Backends: []routeaccess.Backend{{Name: "stable", Namespace: "shop"}}}, want: same},
		"other application":   {route: routeaccess.Rule{Path: "/static"}, callers: []string{"job"}, want: "9090=job web", warning: "refuses GET /static from ns/shop/sa/job"},
		"removed prefix":      {route: rewrite("/api", "/"), want: "9090=web; 9090 /keys=none"},
		"replaced prefix":     {route: rewrite("/api", "/v2"), want: "9090=none; 9090 /v2=web; 9090 /v2/keys=none"},
		"replaced path":       {route: routeaccess.Rule{Path: "/admin", Rewrite: "/x"}, want: "9090=cli"},
		"entry in a rewrite":  {route: rewrite("/api", "/a=mesh;9090 /b"), callers: []string{"web"}, want: "9090=web", problem: "no entry can name the path"},
		"other callers":       {route: routeaccess.Rule{Path: "/static", Callers: "ops"}, callers: []string{"job"}, want: "9090=job"},
		"refused now":         {route: routeaccess.Rule{Path: "/static"}, rule: "9090=mesh; 9090 /x=none", want: "9090=web; 9090 /x=none"},
		"own dry run":         {route: routeaccess.Rule{Path: "/static"}, dryRun: "9090=none; 9090 /x=none", want: "9090=web; 9090 /x=none"},
		"closed backend":      {route: all, rule: "*=ns/shop/sa/cli", want: strings.ReplaceAll(same, "web", "none")},
	} {
		got := tt.propose(t, audit.Selection{Namespace: "shop", Service: "payments"})
		if len(got) != 2 || got[1].Service != "payments" || !slices.Equal(got[0].Parents, []string{"shop/payments"}) {
			t.Fatalf("%s: got %+v", name, got)
		}
		p, warnings, problems := got[0], strings.Join(got[0].Warnings, "\n"), strings.Join(got[0].Problems, "\n")
		if strings.ReplaceAll(p.Value, "ns/shop/sa/", "") != tt.want+"; *=none" || !strings.Contains(p.Command, "namespace beta --overwrite 'allow.inbound.aether.io/canary=") {
			t.Errorf("%s: got %s, want %q", name, p.Command, tt.want)
		}
		hasGap := strings.Contains(warnings, "with these proposals")
		if !strings.Contains(warnings, tt.warning) || !strings.Contains(problems, tt.problem) || tt.problem == "" && (problems != "" || hasGap != strings.HasPrefix(tt.warning, "refuses")) {
			t.Errorf("%s: got the warnings %q and the problems %q", name, warnings, problems)
		}
		if alone := tt.propose(t, audit.Selection{Namespace: "beta", Service: "canary"}); len(alone) != 1 || alone[0].Value != p.Value {
			t.Errorf("%s: for the backend, got %+v", name, alone)
		}
	}
}

// A rule that sends all paths to a backend does not open the path to which another rule rewrites a closed one.
func TestProposeForTwoRules(t *testing.T) {
	t.Parallel()
	c := routedCase{route: routeaccess.Rule{Path: "/api", Rewrite: "/v2", RewritesPrefix: true}}
	parent := c.read(t, "shop")
	port := &parent.Routes[0]
	port.Rules = append(port.Rules, routeaccess.Rule{Match: model.MatchPrefix, Path: "/", Backends: port.Rules[0].Backends})
	got := audit.Merge(parent, c.read(t, "beta")).Propose(noon())[0]
	if !strings.Contains(got.Value, "/v2=ns/shop/sa/web;") || !strings.Contains(got.Value, "/v2/keys=none") || strings.Contains(strings.Join(got.Warnings, ""), "with these proposals") {
		t.Errorf("got %+v", got)
	}
}

// The parent's proposal names the backends that cannot get a rule, and its problems are its backends' problems too.
func TestProposeForUnknownBackends(t *testing.T) {
	t.Parallel()
	c := routedCase{route: routeaccess.Rule{Path: "/", Backends: []routeaccess.Backend{{Name: "empty"}, {Name: "legacy", IsMirror: true, IsOutside: true}}}}
	parent := c.read(t, "shop")
	parent.Services[0].Problems = []string{"a list is full"}
	got := formatScript(t, audit.Merge(parent, c.read(t, "beta")).Propose(noon()))
	for _, want := range []string{
		"the backend empty, which has no known pod", "the mirror legacy, whose endpoints outside the mesh", "# beta/canary: routes lead here from shop/payments",
		"incomplete: beta/canary: this depends on the incomplete proposal for shop/payments\n", "\n# kubectl annotate namespace beta",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the script lacks %q:\n%s", want, got)
		}
	}
}
