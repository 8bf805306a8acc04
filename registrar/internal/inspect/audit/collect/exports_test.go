package collect

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

func exportService() model.PodExport {
	return model.PodExport{Service: "payments.shop.svc", Peer: "mesh-b", TrustDomain: "b.example", Port: 8080, NeedsEntry: true}
}

// A peer's verdict depends on the port's entry, in the rule and in its dry run. A local caller needs no entry.
func TestPeerVerdicts(t *testing.T) {
	t.Parallel()
	const note = "the calls of mesh-b to payments.shop.svc are refused until the access rule has an entry for port 8080 or *"
	service, hostname := exportService(), model.PodExport{Service: "payments.shop", Peer: "mesh-b", TrustDomain: "b.example", Port: 8080}
	for name, tt := range map[string]struct {
		rule, dryRun string
		exports      []model.PodExport
		want         audit.Verdict
		note         string
	}{
		"no rule":               {"", "", []model.PodExport{service}, audit.Refused, "note: " + note},
		"entry":                 {"8080=mesh", "", []model.PodExport{service}, audit.Allowed, ""},
		"only a dry run":        {"", "8080=mesh", []model.PodExport{service}, audit.Refused, "note: " + note},
		"dry run without entry": {"8080=mesh", "9090=none", []model.PodExport{service}, audit.WouldBeRefused, "note: in the dry run, " + note},
		"hostname":              {"", "", []model.PodExport{hostname}, audit.Allowed, ""},
		"both":                  {"", "", []model.PodExport{hostname, service}, audit.Allowed, "note: " + note},
	} {
		pod := newPod(t, "one", tt.rule, tt.dryRun)
		pod.Exports = tt.exports
		f := newFacts("node1", pod)
		f.Calls = metrics.InboundCounts{callFrom("spiffe://b.example/ns/shop/sa/web", "8080"): {Passed: 1}, callFrom("web", "8080"): {Passed: 1}}
		report := audit.Merge(f.BuildReport(""))
		var text strings.Builder
		if err := report.Print(&text); err != nil {
			t.Fatal(err)
		}
		callers := report.Services[0].Ports[0].Callers
		if callers[0].Verdict != tt.want || callers[1].Verdict != audit.Allowed ||
			!strings.Contains(text.String(), tt.note) || strings.Contains(text.String(), note) != (tt.note != "") {
			t.Errorf("%s: want the peer %s, with %q:\n%s", name, tt.want, tt.note, &text)
		}
	}
}

// A proposal warns if it locks out a peer, which makes no calls before it fails over.
func TestProposeForExport(t *testing.T) {
	t.Parallel()
	const warning = "port 8080 is exported to mesh-b as payments.shop.svc, and this admits none of that mesh's identities"
	for caller, warns := range map[string]bool{"web": true, "spiffe://b.example/ns/shop/sa/web": false} {
		pod := newPod(t, "one", "*=anyone", "")
		pod.Exports = []model.PodExport{exportService()}
		f := newFacts("node1", pod)
		f.Calls = metrics.InboundCounts{callFrom(caller, "8080"): {Passed: 1}}
		if script := formatScript(t, f.BuildReport("").Propose(noon())); strings.Contains(script, warning) != warns {
			t.Errorf("after a call from %s:\n%s", caller, script)
		}
	}
}
