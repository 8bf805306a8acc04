package explain_test

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// newPodFlow returns the calls of a pod to port 80 of a Service. The pod's workload and ServiceAccount have the same name.
func newPodFlow(pod, workload, service string, r traffic.Recent) explain.PodFlow {
	r.Flow = traffic.Flow{Caller: "shop/" + workload, Service: "shop/" + service, Port: "80"}
	return explain.PodFlow{
		Recent: r, Identity: "spiffe://aether.internal/ns/shop/sa/" + workload,
		Query: explain.Query{Node: "node1", Pod: "shop/" + pod, Call: service + ".shop.svc:80"},
	}
}

func newErrors(calls, failed uint64) traffic.Recent {
	return traffic.Recent{Calls: calls, Failed: failed, Failures: map[outcome.Failure]uint64{outcome.ServerError: failed}}
}

// chain is a port whose canary returns 500, because the rule of catalog denies it. catalog also has an injected delay, and
// votes fails 3% of its calls by itself.
type chain struct {
	first explain.Facts
	// failing has the canary's pod.
	failing *explain.Facts
	// services has the edits that turn a working call into a call to each Service.
	services map[string]edits
}

func newChain(t *testing.T) *chain {
	t.Helper()
	c := &chain{first: newSplitFacts(t, 9, 1), services: map[string]edits{
		"catalog": {withLimits(t, "", "8080 from=mesh delay=2s"+until), withCatalogRule(t, "8080=ns/shop/sa/stable")},
		"votes":   {withLatest(100, 0, outcome.ServerError, 3)},
	}}
	c.failing = c.first.Routing.Backends[canary]
	withLatest(10, 0, outcome.ServerError, 10)(c.failing)
	c.failing.PodFlows = []explain.PodFlow{
		newPodFlow("canary-1", "canary", "votes", newErrors(100, 3)), newPodFlow("canary-1", "canary", "catalog", traffic.Recent{Denied: 10}),
	}
	withLatest(90, 0, "", 0)(c.first.Routing.Backends[stable])
	return c
}

// withCatalogRule replaces the rule of the called pods, and keeps their faults.
func withCatalogRule(t *testing.T, rule string) func(*explain.Facts) {
	t.Helper()
	return func(f *explain.Facts) {
		limits := f.Kube.Endpoints[0].Access.Limits
		setRules(f, resolveRule(t, nil, annotations{annotation.KeyAllowPrefix + "payments": rule}))
		for _, e := range f.Kube.Endpoints {
			e.Access.Limits = limits
		}
	}
}

func (c *chain) changeCatalog(more ...func(*explain.Facts)) {
	c.services["catalog"] = append(c.services["catalog"], more...)
}

// shareService puts the canary behind the Service web, as its third pod.
func (c *chain) shareService(t *testing.T) {
	t.Helper()
	c.first = newServiceFacts(t, "web:80")
	c.failing = &c.first
	withLatest(100, 0, outcome.ServerError, 10)(c.failing)
	c.first.PodFlows = []explain.PodFlow{
		newPodFlow("web-1", "web", "votes", newErrors(100, 3)), newPodFlow("web-3", "canary", "catalog", traffic.Recent{Denied: 10}),
	}
}

// collect returns the facts of a flow's call.
func (c *chain) collect(t *testing.T, q explain.Query) (explain.Facts, bool) {
	t.Helper()
	service, _, _ := strings.Cut(q.Call, ".")
	f := newServiceFacts(t, q.Call)
	f.Caller.Pod = q.Pod
	if i := slices.IndexFunc(c.failing.PodFlows, func(p explain.PodFlow) bool { return p.Query == q }); i >= 0 {
		f.Caller.SPIFFE = c.failing.PodFlows[i].Identity
	}
	f.Kube.Service.Name = "shop/" + service
	for i := range f.Kube.Endpoints {
		f.Kube.Endpoints[i].Pod = fmt.Sprintf("shop/%s-%d", service, i+1)
	}
	for _, edit := range c.services[service] {
		edit(&f)
	}
	return f, c.services[service] != nil
}

// An answer opens with the cause behind an application's errors, but only while the application's own call fails.
func TestNextCall(t *testing.T) {
	t.Parallel()
	const (
		canaryFails = "10 of 100 calls failed: shop/canary fails, probably because "
		denial      = "the access rule of shop/catalog denies ns/shop/sa/canary on port 8080"
		admit       = "ns/shop/sa/canary ns/shop/sa/stable'"
		unexplained = "10 of 100 calls failed: the application returned an error"
		checkLog    = "check the application"
	)
	callCatalog := func(r traffic.Recent, catalog ...func(*explain.Facts)) func(*chain) {
		return func(c *chain) {
			c.failing.PodFlows = []explain.PodFlow{newPodFlow("canary-1", "canary", "catalog", r)}
			c.services["catalog"] = append(edits{keepFacts}, catalog...)
		}
	}
	callOnward := func(service string, r traffic.Recent) func(*explain.Facts) {
		return func(f *explain.Facts) {
			withLatest(10, 0, outcome.ServerError, 10)(f)
			f.PodFlows = []explain.PodFlow{newPodFlow("catalog-1", "catalog", service, r)}
		}
	}
	logError := func(c *chain, pod int) {
		c.first.AddFailures(formatLogLine(c.first.Time, "web", "/", fmt.Sprintf(`"code":500,"upstream":"10.1.0.%d:8080"`, pod)))
	}
	aborted := traffic.Recent{Calls: 10, Failed: 10, Failures: map[outcome.Failure]uint64{outcome.InjectedFault: 10}}
	abortedCalls := withLatest(10, 0, outcome.InjectedFault, 10)
	cases := map[string]struct {
		edit            func(*chain)
		summary, advice string
	}{
		"route":        {func(*chain) {}, canaryFails + denial, admit},
		"same Service": {func(c *chain) { c.shareService(t) }, canaryFails + denial, admit},
		"same name": {func(c *chain) {
			c.shareService(t)
			for i, account := range []string{"stable", "canary"} {
				c.first.PodFlows[i] = newPodFlow(fmt.Sprint("web-", i+1), account, "catalog", traffic.Recent{Calls: 90, Denied: 10})
				c.first.PodFlows[i].Caller = "shop/web"
			}
		}, "10 of 100 calls failed: shop/web-2 fails, probably because " + denial, admit},
		"more errors at the other backend": {func(c *chain) {
			withLatest(990, 0, outcome.ServerError, 30)(c.first.Routing.Backends[stable])
			c.first.Routing.Backends[stable].PodFlows = []explain.PodFlow{newPodFlow("stable-1", "stable", "votes", newErrors(990, 30))}
		}, "40 of 1000 calls failed: shop/canary fails, probably because " + denial, admit},
		"one of many callers": {func(c *chain) { c.failing.PodFlows[1].Denied, c.failing.PodFlows[0].Calls = 5000, 5000 }, canaryFails + denial, admit},
		"raw TCP": {func(c *chain) {
			c.failing.PodFlows[1] = newPodFlow("canary-1", "canary", "catalog", traffic.Recent{Calls: 10, Silent: true})
		}, canaryFails + denial, admit},
		"rule with paths": {func(c *chain) {
			c.changeCatalog(withCatalogRule(t, "8080=mesh; 8080 /items=none"), func(f *explain.Facts) {
				f.AddFailures(strings.Replace(formatLogLine(f.Time, "catalog", "/items", `"code":403,"reason":"not allowed"`), "shop/client", f.Caller.Pod, 1))
			})
		}, canaryFails + "the access rule of shop/catalog denies GET /items from", "/items=ns/shop/sa/canary"},
		"rule on another node": {func(c *chain) { c.changeCatalog(func(f *explain.Facts) { forgetRules(f) }) }, canaryFails + "an access rule of shop/catalog denies it", "kubectl portolan explain"},
		"fault":                {callCatalog(aborted, withLimits(t, "", "8080 from=mesh abort=503"+until), abortedCalls), canaryFails + "an injected fault aborts every request with 503 (shop/catalog:80)", "--clear"},
		"rate limit":           {callCatalog(traffic.Recent{Calls: 5, Limited: 10}, withLimits(t, "8080=5", "", withLatest(5, 10, "", 0))), canaryFails + "10 of the last 15 calls exceeded", "raise"},
		"two calls deep": {func(c *chain) {
			c.services["stock"] = c.services["catalog"]
			callCatalog(newErrors(10, 10), callOnward("stock", traffic.Recent{Denied: 10}))(c)
		}, canaryFails + "the access rule of shop/stock denies", "admit it"},
		"backend with a longer name": {callCatalog(newErrors(10, 10), func(f *explain.Facts) {
			*f = newSplitFacts(t, 1, 1)
			f.Kube.Service.Name, f.Routing.Backends[canary].Kube.Service.Name = "shop/catalog", "shop/catalog-v2"
			withLatest(10, 0, outcome.ServerError, 10)(f.Routing.Backends[canary])
		}), canaryFails + "the application returned an error (backend shop/catalog-v2:80) (shop/catalog:80)", checkLog},
		"cycle": {callCatalog(newErrors(10, 10), callOnward("catalog", newErrors(10, 10))), canaryFails + "the application returned an error (shop/catalog:80)", checkLog},

		"rule fixed": {func(c *chain) {
			c.failing.PodFlows[0].Failures[outcome.ServerError] = 1
			c.changeCatalog(withCatalogRule(t, "8080=mesh"), withLatest(100, 0, outcome.ServerError, 1))
		}, unexplained, checkLog},
		"fault ended":   {callCatalog(aborted, abortedCalls), unexplained, checkLog},
		"limit removed": {callCatalog(traffic.Recent{Limited: 10}, withLatest(0, 10, "", 0)), unexplained, checkLog},
		"only a delay":  {callCatalog(traffic.Recent{Calls: 10, Silent: true}, withLimits(t, "", "8080 from=mesh delay=2s"+until)), unexplained, checkLog},
		"old denial": {func(c *chain) {
			c.failing.PodFlows = c.failing.PodFlows[1:]
			c.failing.PodFlows[0].Age = time.Hour
		}, unexplained, checkLog},
		"another pod fails": {func(c *chain) {
			c.shareService(t)
			logError(c, 2)
		}, "10 of 100 calls failed: GET / returned 500 from web-2", checkLog},
		"no response":          {func(c *chain) { c.services = nil }, unexplained, checkLog},
		"no calls of the pods": {func(c *chain) { c.failing.PodFlows = nil }, unexplained, checkLog},
	}
	for _, name := range slices.Sorted(maps.Keys(cases)) {
		tt, c := cases[name], newChain(t)
		tt.edit(c)
		before := explain.Explain(c.first)
		follower := explain.Follower{Collect: func(q explain.Query) (explain.Facts, bool) { return c.collect(t, q) }}
		follower.Follow(&c.first)
		a := explain.Explain(c.first)
		checkOpening(t, name, a)
		if !strings.HasPrefix(a.Summary, tt.summary) || !strings.Contains(a.Advice, tt.advice) {
			t.Errorf("%s: got %q and %q, want %q and %q", name, a.Summary, a.Advice, tt.summary, tt.advice)
		}
		if a.Works != before.Works || a.Unknown != before.Unknown {
			t.Errorf("%s: a further call has changed the result: %s", name, a.Verdict)
		}
		if shown := formatShown(a); name == "route" && (strings.Contains(shown, checkLog) || strings.Count(shown, "next call") != 1 || !strings.Contains(shown, "explain shop/canary-1 catalog.shop.svc:80")) {
			t.Errorf("want the further call, and no advice on the application, in\n%s", shown)
		}
	}
}

// An endless chain of failing applications takes a limited number of queries.
func TestNextCallsAreLimited(t *testing.T) {
	t.Parallel()
	newFailing := func(n int) explain.Facts {
		f := newServiceFacts(t, "web:80")
		withLatest(10, 0, outcome.ServerError, 10)(&f)
		f.PodFlows = []explain.PodFlow{newPodFlow("web-1", "web", fmt.Sprint("hop", n), newErrors(10, 10))}
		return f
	}
	queries, f := 0, newFailing(0)
	follower := explain.Follower{Collect: func(explain.Query) (explain.Facts, bool) {
		queries++
		return newFailing(queries), queries < 100
	}}
	if follower.Follow(&f); queries != 4 {
		t.Errorf("got %d queries, want 4", queries)
	}
}

// A cause that is too long for the first line is left to the step.
func TestLongNextCall(t *testing.T) {
	t.Parallel()
	const cause = "some sessions always fail: an injected fault aborts every request with 503 at 1 of 3 pods"
	f := newServiceFacts(t, "web:80")
	withLatest(10, 0, outcome.ServerError, 10)(&f)
	f.NextCall = &explain.NextCall{Pod: "shop/web-1", Call: "catalog.shop.svc:80", Workload: "shop/web", Cause: cause, Advice: "end the fault"}
	a := explain.Explain(f)
	if want := "10 of 10 calls failed: shop/web fails, probably because of its calls to catalog.shop.svc:80"; a.Summary != want || !strings.Contains(formatShown(a), cause) {
		t.Errorf("got %q, want %q, and the cause in\n%s", a.Summary, want, formatShown(a))
	}
}
