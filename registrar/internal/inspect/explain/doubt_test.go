package explain_test

import (
	"strings"
	"testing"
)

// Successful calls to a service do not prove that a URL works, or that a call reaches the intended application.
func TestDoubtsDespiteSuccess(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	for _, tt := range []struct {
		asked, merged string
		works         bool
		want          string
	}{
		{"http://payments:9090/", "", false, "in a URL, payments resolves only if the pod has a search domain for it: write payments.aether.internal"},
		{"http://payments.aether.internal:9090/", "", true, "the last 3 calls succeeded"},
		{"payments:9090", "", true, "the last 3 calls succeeded"},
		{"payments:9090", "two workloads form one service", false, ": two workloads form one service"},
	} {
		f := newWorkingFacts(t, tt.asked)
		f.Evidence.Calls, f.Service.Merged = 3, tt.merged
		if a := g.explain(tt.asked, f); a.Works != tt.works || a.Unknown == tt.works || !strings.Contains(a.Verdict, tt.want) {
			t.Errorf("%s: got %+v, want %q", tt.asked, a, tt.want)
		}
	}
}

// If no advertised port gets calls either, the advice neither recommends those ports nor keeps them.
func TestUnservedPortOfIdleService(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	f := newWorkingFacts(t, "payments:3000")
	f.Service.Route, f.Service.Unready = nil, true
	const want = "only 8080,9090=h2, and no advertised port has a ready pod: explain payments.aether.internal:8080 for the reason, or, if the " +
		"application serves port 3000 instead, annotate its pods: kubectl -n default annotate pod payments-1 --overwrite endpoint.aether.io/ports=3000"
	if a := g.explain("port 3000", f); !strings.HasSuffix(a.Verdict, want) {
		t.Errorf("got %q", a.Verdict)
	}
}
