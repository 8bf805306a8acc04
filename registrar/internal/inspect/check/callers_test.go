package check

import (
	"errors"
	"net/netip"
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A refusal is a warning only if the rule seems to miss its intended callers, and a pod that has left the mesh fails the
// check only if nothing can reach it.
func TestCallers(t *testing.T) {
	t.Parallel()
	now, address := newFailingCalls("").Now, netip.MustParseAddr("10.1.0.7")
	refuse := func(rule string, edit func(*audit.Port)) *CallerFacts {
		f := newRefusal(parseRule(t, rule), now)
		edit(&f.Report.Services[0].Ports[0])
		return f
	}
	leave := func(rule string, isUnnamed bool) *CallerFacts {
		return &CallerFacts{Left: []model.Pod{{
			Namespace: "shop", Service: model.ServiceKey{Name: "web"}, Unnamed: isUnnamed, Access: model.PodAccess{Rule: parseRule(t, rule)},
		}}}
	}
	const (
		other   = "80=ns/shop/sa/b"
		refuses = "shop/web port 80 has an access rule that refuses "
		refused = refuses + "ns/shop/sa/a: "
		left    = "shop/web has left the mesh, so calls to its Services and pod IPs are plaintext, but inbound.aether.io/allow on the pod still admits callers by identity"
	)
	for name, tt := range map[string]struct {
		facts *CallerFacts
		want  []string
	}{
		"no counters":  {&CallerFacts{Err: errors.New("timeout")}, []string{"callers warning: not checked for refusals in the mesh, because Envoy's counters cannot be read: timeout"}},
		"only refuses": {refuse(other, func(*audit.Port) {}), []string{"callers warning: " + refused}},
		"long ago":     {refuse(other, func(p *audit.Port) { p.Callers[0].LastRefused = now.Add(-callWarningTimeout - 1) }), []string{"callers ok"}},
		"closed port":  {refuse("80=none", func(*audit.Port) {}), []string{"callers warning: " + refused}},
		"refuses more than it serves": {refuse(other, func(p *audit.Port) {
			p.Callers = append(p.Callers, audit.Seen{Verdict: audit.Allowed, Passed: 2, LastPassed: now})
			p.Callers[0].Refused = 3
		}), []string{"callers warning: " + refused}},
		"unknown address": {
			refuse(other, func(p *audit.Port) { p.Callers[0].Caller = access.Caller{Address: address} }),
			[]string{"callers warning: " + refuses + "10.1.0.7 in plaintext: "},
		},
		"unknown address among others": {refuse(other, func(p *audit.Port) {
			p.Callers[0].Caller = access.Caller{Address: address}
			p.Callers = append(p.Callers, audit.Seen{Verdict: audit.Allowed, Passed: 2, LastPassed: now})
		}), []string{"callers ok"}},
		"caller deleted": {refuse(other, func(p *audit.Port) { p.Callers[0].Caller.ID = "spiffe://td/ns/shop/sa/gone" }), []string{"callers note: " + refuses, "callers ok"}},
		"serves others": {refuse(other, func(p *audit.Port) {
			p.Callers = append(p.Callers, audit.Seen{Verdict: audit.Allowed, LastPassed: now})
		}), []string{"callers note: " + refused, "callers ok"}},
		"plaintext pod": {refuse(other, func(p *audit.Port) {
			p.Callers[0].Caller, p.Callers[0].Pod = access.Caller{Address: address}, "shop/b-1"
		}), []string{"callers warning: " + refuses + "pod shop/b-1 in plaintext: "}},
		"next connection": {refuse("80=10.1.0.0/16", func(p *audit.Port) {
			p.Callers = []audit.Seen{
				{Caller: p.Callers[0].Caller, Verdict: audit.Refused, PlaintextFrom: []netip.Addr{address}},
				{Caller: access.Caller{Address: address}, Verdict: audit.Allowed, Open: true},
			}
		}), []string{"callers warning: shop/web port 80: ns/shop/sa/a is connected in plaintext, and will be refused if it reconnects through the mesh"}},
		"left":                 {leave("80=mesh", true), []string{"callers FAILED: " + left}},
		"left with a hostname": {leave("80=mesh", false), []string{"callers warning: " + left}},
		"left with a range":    {leave("80=mesh 10.1.0.0/16", true), []string{"callers warning: " + left}},
		"left and open":        {leave("80=anyone", true), []string{"callers ok"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFailingCalls(outcome.PodNotReached)
			f.Callers = tt.facts
			wantOutput(t, f, "^callers", tt.want...)
		})
	}
}
