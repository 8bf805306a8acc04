package routeaccess_test

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/routeaccess"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func parseEntry(t *testing.T, text string, number uint16) access.Entry {
	t.Helper()
	rule, err := access.Parse(text, access.Origin{})
	if err != nil {
		t.Fatal(err)
	}
	return rule.Find(number)
}

// A gap is a request that the parent refuses, that a route sends to the backend, and that the backend admits as it arrives.
func TestListGaps(t *testing.T) {
	t.Parallel()
	type rules = []routeaccess.Rule
	const closed, web = "80=mesh; 80 /env=none", "ns/shop/sa/web"
	to := []routeaccess.Backend{{Name: "canary"}}
	match := func(kind model.MatchType, path string) routeaccess.Rule {
		return routeaccess.Rule{Match: kind, Path: path, Backends: to}
	}
	all, elsewhere := match(model.MatchPrefix, "/"), routeaccess.Rule{Match: model.MatchPrefix, Path: "/env"}
	edit := func(r routeaccess.Rule, change func(*routeaccess.Rule)) routeaccess.Rule {
		change(&r)
		return r
	}
	rewrite := func(from, prefix string) rules {
		return rules{{Match: model.MatchPrefix, Path: from, Rewrite: prefix, RewritesPrefix: true, Backends: to}}
	}
	for name, tt := range map[string]struct {
		parent, backend string
		rules           rules
		want            string
	}{
		"open":             {closed, "*=anyone", rules{all}, "shop/web refuses GET /env from a caller in the mesh, but a route sends that request to the backend canary, which admits it"},
		"listed callers":   {"80=" + web + "; 80 /env=none", "90=" + web, rules{all}, "GET /env from " + web},
		"same rule":        {closed, "90=mesh; 90 /env=none", rules{all}, ""},
		"stricter":         {closed, "90=none; 90 /api=mesh", rules{all}, ""},
		"other port":       {closed, closed, rules{all}, "GET /env"},
		"other caller":     {"80=" + web, "90=ns/shop/sa/*", rules{all}, "GET / from ns/shop/sa/*"},
		"whole ID":         {"80=" + web, "90=spiffe://td/" + web, rules{all}, ""},
		"unrouted callers": {"80=" + web, "90=10.0.0.0/8 spiffe://peer/*", rules{all}, ""},
		"one method":       {closed, "90=mesh; 90 GET /env=none", rules{all}, "POST /env"},
		"below":            {closed, "90=mesh; 90 /env=none; 90 /env/*/x=mesh", rules{all}, "GET /env/example/x"},
		"wildcards":        {"80=mesh; 80 PUT /*/b=none", "90=none; 90 /a/*=mesh", rules{all}, "PUT /a/b"},
		"other path":       {closed, "*=anyone", rules{match(model.MatchPrefix, "/static")}, ""},
		"longer path":      {closed, "*=anyone", rules{match(model.MatchPrefix, "/env/a")}, "GET /env/a"},
		"exact":            {closed, "*=anyone", rules{match(model.MatchExact, "/env/")}, "GET /env/"},
		"regex":            {closed, "*=anyone", rules{match(model.MatchRegex, "/(e|env)")}, "GET /env"},
		"other regex":      {closed, "*=anyone", rules{match(model.MatchRegex, "/api/.*")}, ""},
		"route's method":   {"80=mesh; 80 POST /env=none", "*=anyone", rules{edit(all, func(r *routeaccess.Rule) { r.Method = "GET" })}, ""},
		"earlier rule":     {closed, "*=anyone", rules{elsewhere, all}, ""},
		"header":           {closed, "*=anyone", rules{edit(elsewhere, func(r *routeaccess.Rule) { r.IsConditional = true }), all}, "GET /env"},
		"consumer":         {closed, "*=anyone", rules{edit(all, func(r *routeaccess.Rule) { r.Callers = "ops" })}, "from ns/ops/sa/*"},
		"consumer's own":   {closed, "90=" + web, rules{{Callers: "shop", Match: model.MatchPrefix, Path: "/"}, all}, ""},
		"added prefix":     {closed, "90=mesh; 90 /env=none", rewrite("/", "/v2"), "admits it as /v2/env"},
		"rewritten entry":  {closed, "90=mesh; 90 /v2/env=none", rewrite("/", "/v2"), ""},
		"removed prefix":   {"80=mesh; 80 /api/env=none", "90=mesh; 90 /api/env=none", rewrite("/api", "/"), "admits it as /env"},
		"replaced path":    {closed, "*=anyone", rules{edit(match(model.MatchExact, "/env"), func(r *routeaccess.Rule) { r.Rewrite = "/x" })}, "admits it as /x"},
		"one page for all": {closed, "*=anyone", rules{edit(all, func(r *routeaccess.Rule) { r.Rewrite = "/x" })}, ""},
		"mirror":           {closed, "*=anyone", rules{edit(all, func(r *routeaccess.Rule) { r.Backends = []routeaccess.Backend{{Name: "canary", IsMirror: true}} })}, "the mirror canary"},
		"idle":             {closed, "*=anyone", rules{edit(all, func(r *routeaccess.Rule) { r.Backends = []routeaccess.Backend{{Name: "canary", IsIdle: true}} })}, ""},
		"outside":          {closed, "*=none", rules{edit(all, func(r *routeaccess.Rule) { r.Backends = []routeaccess.Backend{{Name: "canary", IsOutside: true}} })}, "GET /env"},
	} {
		ports := routeaccess.Merge([]routeaccess.Port{
			{TrustDomain: "td", Rules: tt.rules, Members: []routeaccess.Member{{Namespace: "shop", Service: "web", Port: 80, Entry: parseEntry(t, tt.parent, 80)}}},
			{TrustDomain: "td", Members: []routeaccess.Member{{Backend: "canary", Namespace: "shop", Service: "canary", Port: 90, Entry: parseEntry(t, tt.backend, 90)}}},
		})
		if got := ports[0].ListGaps(); len(got) != min(len(tt.want), 1) || len(got) > 0 && !strings.Contains(got[0].String(), tt.want) {
			t.Errorf("%s: got %v, want %q", name, got, tt.want)
		}
	}
}
