package check

import (
	"slices"
	"time"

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
func (r Retest) judge(fallback string) (health Health, outlook string) {
	if i := slices.IndexFunc(r.Attempts, netpath.Attempt.IsOutage); i >= 0 {
		return Failing, r.Attempts[i].DescribeFailure()
	}
	if i := slices.IndexFunc(r.Attempts, netpath.Attempt.IsDenied); i >= 0 {
		return Warning, "unless this is intended, correct the policy: " + r.Attempts[i].DescribeFailure()
	}
	if i := slices.IndexFunc(r.Attempts, netpath.Attempt.MayBeDenied); i >= 0 {
		return Warning, r.Attempts[i].DescribeFailure()
	}
	switch report := (netpath.Report{Attempts: r.Attempts}); {
	case !r.HadPolicies:
		return Failing, fallback
	case report.IsOpen():
		return Warning, "a test connection succeeds now, so a NetworkPolicy may have denied them: repeat the call, and " + fallback + " if it fails"
	}
	return Warning, "a NetworkPolicy may have denied them: " + fallback
}
