package check

import (
	"net/netip"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A caller with a long history cannot hide that a newer caller keeps being refused.
func TestIsMostlyRefused(t *testing.T) {
	t.Parallel()
	now := time.Unix(1_000_000, 0)
	for _, tt := range []struct {
		passed, refused uint64
		want            bool
	}{{10, 11, true}, {10, 10, false}, {100_000, 100, false}, {100_000, 101, true}} {
		p := audit.Port{Callers: []audit.Seen{
			{Verdict: audit.Allowed, Passed: tt.passed, LastPassed: now},
			{Verdict: audit.Refused, Refused: tt.refused, LastRefused: now},
		}}
		if got := isMostlyRefused(p, now); got != tt.want {
			t.Errorf("%d passed and %d refused: got %t", tt.passed, tt.refused, got)
		}
	}
}

// The diagnosis blames a rule for failed plaintext connections only if the rule has refused a caller without an identity.
func TestRefusesPlaintext(t *testing.T) {
	t.Parallel()
	plaintext := access.Caller{Address: netip.MustParseAddr("10.1.0.7")}
	for name, tt := range map[string]struct {
		caller access.Caller
		pod    string
		want   bool
	}{
		"identity": {caller: access.Caller{ID: "spiffe://td/ns/shop/sa/a"}},
		"pod":      {caller: plaintext, pod: "shop/a-1", want: true},
		"address":  {caller: plaintext, want: true},
	} {
		f := newFailingCalls("")
		f.Callers = newRefusal(parseRule(t, "80=ns/shop/sa/b"), f.Now)
		s := f.Callers.Report.Services[0]
		s.Ports[0].Callers[0].Caller, s.Ports[0].Callers[0].Pod = tt.caller, tt.pod
		out := Result{Evidence: &diagnosis.Evidence{}}
		f.checkRefusals(s, s.Ports[0], &out)
		if causes := out.Evidence.Causes; len(causes) != 1 || causes[0].RefusesPlaintext != tt.want {
			t.Errorf("%s: got %+v, want RefusesPlaintext to be %t", name, causes, tt.want)
		}
	}
}

// A pod's refused plaintext stops counting once the pod has joined the mesh and the port has served it.
func TestRefusedClientJoins(t *testing.T) {
	t.Parallel()
	for served, want := range map[time.Duration]Health{-time.Minute: Warning, 0: Healthy} {
		f, address := newFailingCalls(""), netip.MustParseAddr("10.1.0.7")
		f.Records = []model.Endpoint{{Identity: model.Identity{TrustDomain: "td", Namespace: "shop", Account: "a"}, Addresses: []netip.Addr{address}}}
		f.Callers = newRefusal(parseRule(t, "80=mesh"), f.Now)
		f.Callers.Report.Services[0].Ports[0].Callers = []audit.Seen{
			{Caller: access.Caller{ID: "spiffe://td/ns/shop/sa/a"}, Verdict: audit.Allowed, Passed: 1, LastPassed: f.Now.Add(served)},
			{Caller: access.Caller{Address: address}, Pod: "shop/a-1", Captured: true, Verdict: audit.Refused, Refused: 9, LastRefused: f.Now.Add(-time.Second)},
		}
		if got := runCheck(t, f, callersID); got.Health() != want {
			t.Errorf("served %s from now: got %+v", served, got)
		}
	}
}

// If a row names a plaintext caller, its count says that it may lack that caller's calls.
func TestCountOfRefusedPlaintext(t *testing.T) {
	t.Parallel()
	cause := diagnosis.Cause{Subject: "shop/db", Text: "refuses", Callers: []string{"ns/shop/sa/web", "pod shop/job" + diagnosis.InPlaintext}, RefusesPlaintext: true}
	const want = "shop/db refuses ns/shop/sa/web and pod shop/job in plaintext (1 of 2 calls refused, not counting calls that bypass the mesh)"
	if got := describeRow(diagnosis.Row{Kind: diagnosis.Denied, Cause: &cause, Affected: 1, Total: 2}).Cause; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
