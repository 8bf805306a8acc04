package explain_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

func countFailures(f *explain.Facts, calls, failed uint64, failure outcome.Failure) {
	f.Evidence = explain.Evidence{Time: f.Time, Calls: calls, Failed: failed, Failures: map[outcome.Failure]uint64{failure: failed}}
}

// formatLogLine returns the line of Envoy's log for a request from the caller to a Service.
func formatLogLine(at time.Time, service, path, rest string) string {
	return fmt.Sprintf(`{"time":%q,"source_pod":"shop/client","dialled":"web","address":"10.96.0.5:80","called":"http://shop/%s:80","method":"GET","path":%q,%s}`+"\n",
		at.Format(time.RFC3339), service, path, rest)
}

// On a port whose routes do not match GET /, an answer without a request opens with what happened to real calls. The
// result stays unknown.
func TestObservedFailuresLead(t *testing.T) {
	t.Parallel()
	const serverError = `"code":500,"upstream":"10.1.0.1:8080"`
	failPath := func(f *explain.Facts) {
		countFailures(f.Routing.Backends[stable], 22, 0, "")
		countFailures(f.Routing.Backends[canary], 20, 14, outcome.ServerError)
	}
	missRule := func(f *explain.Facts) {
		countFailures(f.Routing.Backends[stable], 6, 0, "")
		countFailures(f, 3, 3, outcome.NoMatchingRule)
	}
	logPaths := func(f *explain.Facts) {
		line := func(age time.Duration, path string) string {
			return formatLogLine(f.Time.Add(-age), "canary", path, serverError)
		}
		f.AddFailures(line(time.Hour, "/api/old") + line(time.Hour, "/api/old") + line(9*time.Second, "/api/500") + line(8*time.Second, "/api/500") + line(0, "/api/rare"))
	}
	logTwoPods := func(f *explain.Facts) {
		f.AddFailures(formatLogLine(f.Time, "canary", "/api/500", `"code":500,"upstream":"10.1.0.2:8080"`) + formatLogLine(f.Time, "canary", "/api/500", serverError))
	}
	logUnmatched := func(f *explain.Facts) {
		f.AddFailures(formatLogLine(f.Time, "web", "/cart", `"code":404,"reason":"no route matches"`))
	}
	lockOut := func(f *explain.Facts) {
		withRule(t, annotation.KeyAllow, "8080=none")(f.Routing.Backends[canary])
		f.Routing.Backends[canary].Evidence.Refusal = "not allowed"
	}
	addFinalRule := func(f *explain.Facts) {
		final := f.Routing.Scope.Rules[1]
		final.Match.Path.Value, final.Index = "/", 2
		final.Rule = &model.RouteRule{Name: "rest", Backends: []model.RouteBackend{newBackend("stable", 1)}}
		f.Routing.Scope.Rules = append(f.Routing.Scope.Rules, final)
	}
	g := newGolden(t)
	for _, tt := range []struct {
		name            string
		edits           edits
		summary, advice string
	}{
		{"failing path", edits{failPath, logPaths}, "14 of 42 calls failed: GET /api/500 returned 500 from canary-1", "kubectl -n shop logs canary-1"},
		{"failing path, no log", edits{failPath}, "14 of 42 calls failed: the application returned an error (backend shop/canary:80)", "check the application"},
		{"failing path of another rule", edits{failPath, addFinalRule, logPaths}, "14 of 42 calls failed: GET /api/500 returned 500 from canary-1", "logs"},
		{"limited since the logged failure", edits{addFinalRule, logPaths, func(f *explain.Facts) {
			for _, b := range f.Routing.Backends {
				b.Evidence = explain.Evidence{Time: f.Time, Calls: 6, Limited: 94}
			}
		}}, "the call works, but 188 of the last 200 calls exceeded a rate limit, and got 429", "repeat the call"},
		{"no final rule", edits{missRule, logUnmatched}, "3 of 9 calls failed: GET /cart matches no rule of HTTPRoute shop/web, and gets 404", "add a rule without matches"},
		{"failing path on two pods", edits{failPath, logTwoPods}, "14 of 42 calls failed: GET /api/500 returned 500 from several pods of shop/canary:80", "logs"},
		{"final rule added", edits{missRule, logUnmatched, addFinalRule}, "shop/client reaches Service shop/stable:80 through spec.rules[2] of HTTPRoute shop/web", "--method"},
		{"locked out", edits{lockOut}, "backend shop/canary:80 (gets other requests): the access rule of shop/canary-1 denies ns/default/sa/checkout on port 8080", "admit it"},
		{"old failures", edits{failPath, func(f *explain.Facts) {
			f.Routing.Backends[canary].Evidence.Time = f.Time.Add(-time.Hour)
		}}, "the result depends on the request: the rules of HTTPRoute shop/web match only some requests", "add a rule without matches"},
	} {
		f := newServiceFacts(t, "web:80")
		addRoutes(t, &f)
		f.Request = explain.Request{}
		for _, edit := range tt.edits {
			edit(&f)
		}
		a := g.explain(tt.name, f)
		if a.Summary != tt.summary || !strings.Contains(a.Advice, tt.advice) || a.SomeCallsFailed != strings.Contains(tt.summary, " failed") {
			t.Errorf("%s: got %q, %q and %t, want %q and %q", tt.name, a.Summary, a.Advice, a.SomeCallsFailed, tt.summary, tt.advice)
		}
		if hasFinalRule := len(f.Routing.Scope.Rules) > 2; a.Works != hasFinalRule || a.Unknown == hasFinalRule {
			t.Errorf("%s: the calls to other rules have changed the result: %s", tt.name, a.Verdict)
		}
	}
}

// Earlier successes do not prove that a pod at its connection limit can call.
func TestConnectionLimit(t *testing.T) {
	t.Parallel()
	f := newServiceFacts(t, "web:80")
	countFailures(&f, 4, 0, "")
	f.Caller.ReachedLimit = 100
	if a := newGolden(t).explain("at the limit", f); !a.Unknown || !strings.HasPrefix(a.Summary, "shop/client is at its limit of 100 connections") {
		t.Errorf("got %q", a.Summary)
	}
}
