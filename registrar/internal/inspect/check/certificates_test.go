package check

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// The check warns while all of a local pod's calls to a service fail over a certificate, although the handshake succeeds.
func TestCertificatesRejectedInCalls(t *testing.T) {
	t.Parallel()
	now := time.Now()
	for name, tt := range map[string]struct {
		edit func(*traffic.Recent)
		want Health
	}{
		"all calls":      {func(*traffic.Recent) {}, Warning},
		"one call":       {func(r *traffic.Recent) { r.Failed = 1 }, Healthy},
		"another cause":  {func(r *traffic.Recent) { r.BadCertificate = false }, Healthy},
		"another caller": {func(r *traffic.Recent) { r.Caller = "spiffe://other/a" }, Healthy},
		"earlier":        {func(r *traffic.Recent) { r.Time = now.Add(-2 * time.Minute) }, Healthy},
	} {
		r := traffic.Recent{Caller: "shop/a", Service: "shop/b", Time: now, Calls: 5, Failed: 5, BadCertificate: true}
		tt.edit(&r)
		f := NodeFacts{Now: now, Handshakes: []Handshake{{Issuer: "CN=ca"}}, Calls: CallFacts{Recent: []traffic.Recent{r}, Pods: LocalPods{newLocalPod("a")}}}
		if got := checkCertificates(f); got.Health() != tt.want || (got.Found != "") != (tt.want == Healthy) {
			t.Errorf("%s: %+v", name, got)
		}
	}
}

// A slow CA is only noted with --verbose, because a company's policy may require it.
func TestSlowCAIsNoted(t *testing.T) {
	t.Parallel()
	const ca = `"CN=root" (P-384)`
	report := NewReport([]Result{*checkCertificates(NodeFacts{Now: time.Now(), SlowCAs: []string{ca, ca}})})
	for isVerbose, want := range map[bool]int{false: 0, true: 1} {
		var out strings.Builder
		if err := report.Print(&out, isVerbose); err != nil || report.Verdict != Healthy || strings.Count(out.String(), ca) != want {
			t.Errorf("verbose %t: %v\n%s", isVerbose, err, &out)
		}
	}
}
