package check

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// Retest holds new evidence about calls that reached no pod. Envoy's counters cannot tell an outage from a NetworkPolicy.
type Retest struct {
	// Attempts are test connections along the calls' path. There are none if it could not be tested.
	Attempts []netpath.Attempt
	// HadPolicies is true if a policy of any kind can select the caller or the server, or could a moment ago.
	HadPolicies bool
}

// ListUnreached returns the flows whose calls may fail the check because they reached no pod. A rejected certificate
// shows that the network did not block them.
func (f CallFacts) ListUnreached(now time.Time) (flows []traffic.Flow) {
	for _, r := range f.Recent {
		if r.Failed >= r.Calls && !r.BadCertificate && now.Sub(r.Time) <= callFailureTimeout && findMainFailure(r.Failures) == outcome.PodNotReached {
			flows = append(flows, r.Flow)
		}
	}
	return flows
}

// judge decides about calls that have all just failed. If no policy can have denied them, they fail the check even if a test
// connection succeeds, because that does not include the TLS handshake.
func (r Retest) judge() diagnosis.Verdict {
	describe := func(severity diagnosis.Severity, i int, condition string) diagnosis.Verdict {
		f := describeAttempt("", r.Attempts[i])
		return diagnosis.Verdict{Severity: severity, Detail: f.Detail, Fix: condition + f.Fix}
	}
	if i := slices.IndexFunc(r.Attempts, netpath.Attempt.IsOutage); i >= 0 {
		return describe(diagnosis.Outage, i, "")
	}
	if i := slices.IndexFunc(r.Attempts, netpath.Attempt.IsDenied); i >= 0 {
		return describe(diagnosis.Warning, i, "unless this is intended, ")
	}
	if i := slices.IndexFunc(r.Attempts, netpath.Attempt.MayBeDenied); i >= 0 {
		return describe(diagnosis.Warning, i, "")
	}
	switch report := (netpath.Report{Attempts: r.Attempts}); {
	case !r.HadPolicies:
		return diagnosis.Verdict{Severity: diagnosis.Outage}
	case report.IsOpen():
		return diagnosis.Verdict{
			Severity: diagnosis.Warning, Detail: "a test connection succeeds now, so a NetworkPolicy may have denied them", Fix: repeatFix + ", and " + explainFix + " if it fails",
		}
	}
	return diagnosis.Verdict{Severity: diagnosis.Warning, Detail: "a NetworkPolicy may have denied them"}
}
