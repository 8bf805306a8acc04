package explain_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// formatShown returns the steps that a user sees without --verbose.
func formatShown(a explain.Answer) string {
	var text strings.Builder
	for _, s := range a.ListSteps().NotPassed() {
		fmt.Fprintf(&text, "%s %s: %s\n", s.Result, s.Name, strings.Join(append([]string{s.Text}, s.Notes...), "\n"))
	}
	return text.String()
}

// newSplitFacts returns the facts of a call to a port whose only rule splits all requests between stable and canary.
func newSplitFacts(t *testing.T, stableWeight, canaryWeight uint32) explain.Facts {
	t.Helper()
	f := newServiceFacts(t, "web:80")
	addRoutes(t, &f)
	rule := f.Routing.Scope.Rules[1]
	rule.Match.Path.Value = "/"
	rule.Rule.Backends[0].Weight = stableWeight
	rule.Rule.Backends[1].Weight = canaryWeight
	f.Routing.Scope.Rules = append(f.Routing.Scope.Rules[:0], rule)
	f.Request = explain.Request{}
	return f
}

// A failed backend is followed by the step that failed, and the list of passed steps omits the names of all others.
func TestFailedBackendShowsWhy(t *testing.T) {
	t.Parallel()
	f := newSplitFacts(t, 9, 1)
	f.Routing.LostBalancing = map[string]string{canary: "weights split sticky sessions"}
	withLatest(90, 0, "", 0)(f.Routing.Backends[stable])
	withLatest(10, 0, outcome.ServerError, 10)(f.Routing.Backends[canary])
	a := explain.Explain(f)
	want := "failed backend: " + canary + " gets 10%\nfailed recent calls: 0 of 10 succeeded"
	if got := formatShown(a); !strings.HasPrefix(got, want) || !strings.Contains(got, "warning balancing: \nweights split sticky sessions") {
		t.Errorf("want %q and a warning in\n%s", want, got)
	}
	if got, want := a.ListSteps().FormatPassed(), "caller, target, port, capture, rule, endpoints, certificate, Envoy, path"; got != want {
		t.Errorf("passed: got %q, want %q", got, want)
	}
}

// The first line never presents what happens at one backend as if it happened to all calls.
func TestOneBackendIsNotAllCalls(t *testing.T) {
	t.Parallel()
	const scope = "backend shop/canary:80 (gets 50%): "
	limit, abort := withLimits(t, "8080=5", "", withLatest(18, 71, "", 0)), withLimits(t, "", "8080 from=mesh abort=503"+until)
	deny, succeed := withRule(t, annotation.KeyAllow, "8080=none"), withLatest(89, 0, "", 0)
	for name, tt := range map[string]struct {
		stable, canary func(*explain.Facts)
		want           string
	}{
		"limit":        {succeed, limit, "the call works, but 71 of the last 178 calls exceeded a rate limit, and got 429 (backend shop/canary:80)"},
		"only limited": {succeed, withLimits(t, "8080=5", "", withLatest(0, 89, "", 0)), "89 of the last 178 calls exceeded a rate limit, and got 429 (backend shop/canary:80)"},
		"two limits":   {limit, limit, "the call works, but 142 of the last 178 calls exceeded a rate limit, and got 429"},
		"denial":       {succeed, deny, scope + "the access rule of shop/canary-1 denies ns/default/sa/checkout on port 8080"},
		"denial beside errors": {
			withLatest(89, 0, outcome.ServerError, 2), deny, scope + "the access rule of shop/canary-1 denies ns/default/sa/checkout on port 8080",
		},
		"fault": {succeed, abort, scope + "an injected fault aborts every request with 503"},
		"delay": {succeed, withLimits(t, "", "8080 from=mesh delay=2s"+until), scope + "an injected fault delays every request by 2s"},
		"aborted calls": {
			succeed, withLimits(t, "", "8080 from=mesh abort=503"+until, withLatest(89, 0, outcome.InjectedFault, 89)),
			"89 of 178 calls failed: an injected fault aborts every request with 503 (backend shop/canary:80)",
		},
		"replaced pods": {succeed, func(f *explain.Facts) {
			withLatest(4, 0, outcome.ServerError, 4)(f)
			f.Evidence.Change = "the pods are new"
		}, scope + "the last 4 calls failed, but the pods are new"},
	} {
		f := newSplitFacts(t, 1, 1)
		tt.stable(f.Routing.Backends[stable])
		tt.canary(f.Routing.Backends[canary])
		if got := explain.Explain(f).Summary; got != tt.want {
			t.Errorf("%s: got %q, want %q", name, got, tt.want)
		}
	}
}

// The steps give a denial or a fault once.
func TestStepsSayItOnce(t *testing.T) {
	t.Parallel()
	for word, edit := range map[string]func(*explain.Facts){
		"8080=none": withRule(t, annotation.KeyAllow, "8080=none"),
		"503":       withLimits(t, "", "8080 from=mesh abort=503"+until),
		"2s":        withLimits(t, "", "8080 from=mesh delay=2s"+until),
		"raw TCP":   withLimits(t, "", "8080 from=mesh abort=503"+until, callAddress, withLatest(4, 0, outcome.ConnectionClosed, 1)),
	} {
		f := newServiceFacts(t, "web:80")
		edit(&f)
		if got := formatShown(explain.Explain(f)); strings.Count(got, word) != 1 {
			t.Errorf("want %q once in\n%s", word, got)
		}
	}
}

// A call that the mesh stops on purpose is refused, and has not failed.
func TestRefusalsAreNotFailures(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func(*explain.Facts){"counted": withLatest(12, 30, "", 0), "only logged": keepFacts} {
		f := newServiceFacts(t, "web:80")
		withLimits(t, "8080=5", "", edit)(&f)
		f.AddFailures(formatLogLine(f.Time, "web", "/", `"code":429,"reason":"rate limited"`))
		a := explain.Explain(f)
		steps := strings.ReplaceAll(formatShown(a), "last failures", "") // scripts rely on the name of this step
		if got := a.Summary + "\n" + a.Verdict + "\n" + steps; strings.Contains(got, "fail") || !strings.Contains(got, "refused") {
			t.Errorf("%s: got\n%s", name, got)
		}
	}
}

// A failure is partial only if another backend of the rule works.
func TestPartialFailure(t *testing.T) {
	t.Parallel()
	f := newSplitFacts(t, 9, 1)
	withLatest(10, 0, outcome.ServerError, 10)(f.Routing.Backends[canary])
	if a := explain.Explain(f); !a.Partial {
		t.Errorf("one backend fails: got %+v", a)
	}
	withLatest(90, 0, outcome.ServerError, 90)(f.Routing.Backends[stable])
	if a := explain.Explain(f); a.Partial {
		t.Errorf("both backends fail: got %+v", a)
	}
}

// The first line stays short if a problem concerns only some pods of one backend.
func TestSummaryOfSomePodsOfBackend(t *testing.T) {
	t.Parallel()
	f, backend := newSplitFacts(t, 1, 1), newServiceFacts(t, "canary.shop.svc:80")
	withLimits(t, "", "8080 from=mesh delay=2s abort=503"+until)(&backend)
	backend.Kube.Endpoints[0].Access = newOpenPort()
	backend.IsBackend = true
	f.Routing.Backends[canary] = &backend
	const want = "backend shop/canary:80: some calls fail: an injected fault aborts every request with 503 at 2 of 3 pods"
	if got := explain.Explain(f).Summary; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
