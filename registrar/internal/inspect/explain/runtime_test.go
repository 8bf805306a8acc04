package explain_test

import (
	"strings"
	"testing"
)

// The caller's runtime class is named. If it may have its own network stack, the result is unknown instead of working,
// but a problem on the call's path is still reported as a failure.
func TestCallerRuntimeClass(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	for _, tt := range []struct {
		class, capture string
		works, unknown bool
		verdict        string
	}{
		{"gvisor", "", false, true, "cannot confirm that default/checkout-7d9f reaches port 9090 of default/payments: the pod uses the runtime class gvisor, "},
		{"nvidia-cdi", "", true, false, "default/checkout-7d9f reaches port 9090 of default/payments"},
		{"kata", "a route is missing", false, false, "traffic capture for default/checkout-7d9f is incomplete"},
	} {
		f := newWorkingFacts(t, "payments:9090")
		f.Caller.RuntimeClass, f.Caller.Capture = tt.class, tt.capture
		got := g.explain(tt.class, f)
		if got.Works != tt.works || got.Unknown != tt.unknown || !strings.HasPrefix(got.Verdict, tt.verdict) {
			t.Errorf("%s: works %t, unknown %t, verdict %q", tt.class, got.Works, got.Unknown, got.Verdict)
		}
		if caller := got.Steps[0]; caller.Text != "default/checkout-7d9f on node1 (runtime class "+tt.class+")" || (len(caller.Notes) == 0) != tt.works {
			t.Errorf("%s: caller %+v", tt.class, caller)
		}
	}
}

// A destination's runtime class is named, and offered as a cause only if its port is not healthy: a healthy
// port was seen listening in the pod's network namespace.
func TestDestinationRuntimeClass(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	f := newWorkingFacts(t, "payments:9090")
	f.Pods = f.Pods[:1]
	there := newWorkingFacts(t, "payments:9090")
	there.Pods[0].RuntimeClass = "gvisor"
	f.Learn(there)
	got := g.explain("healthy", f)
	const note = "default/payments-1 10.1.0.1 on node1 (runtime class gvisor): receives requests"
	if pods := got.Steps[5]; !got.Works || pods.Notes[0] != note {
		t.Errorf("healthy: works %t, pods %+v", got.Works, pods)
	}
	f.Pods[0].Health, f.Pods[0].Fault = "unhealthy", "nothing listens on port 9090"
	if got := g.explain("unhealthy", f); got.Works || got.Unknown || !strings.Contains(got.Verdict, "nothing listens on port 9090; the pod uses the runtime class gvisor, ") {
		t.Errorf("unhealthy: %+v", got)
	}
}

// A pod needs the mesh DNS for its own name, so that call is not confirmed either.
func TestRuntimeClassWithOwnName(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	f := newWorkingFacts(t, "checkout-0.checkout.default.aether.internal:9090")
	f.Caller.RuntimeClass, f.Caller.OwnName = "gvisor", f.Call.Host
	if got := g.explain("gvisor", f); got.Works || !got.Unknown || !strings.Contains(got.Verdict, "its own port 9090") {
		t.Errorf("got %+v", got)
	}
}
