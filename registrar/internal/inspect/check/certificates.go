package check

import (
	"fmt"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// Handshake is the result of presenting one of the node's own certificates to its Envoy.
type Handshake struct {
	// Issuer is the subject of the CA that has signed the certificate.
	Issuer string
	// Alert is the TLS alert with which Envoy has rejected the certificate, or "" if it has accepted it.
	Alert string
}

func checkCertificates(f NodeFacts) *Result {
	problems, warnings := f.CA.Evaluate(f.Now)
	for _, id := range f.Expiring {
		problems = append(problems, id+" has no certificate, or one that expires soon and was not renewed: check the registrar's log")
	}
	for _, h := range f.Handshakes {
		if h.Alert != "" {
			problems = append(problems, fmt.Sprintf("Envoy rejects the certificates from %q with the TLS alert %q, so new connections fail: "+
				"replace that CA with one that meets the requirements in docs/certificates.md#refused-secrets", h.Issuer, h.Alert))
		}
	}
	out := reportProblems(append([]string{f.Roots}, problems...)...)
	out.Warnings = warnings
	if services := f.listRejectingServices(); len(services) > 0 && len(out.Problems) == 0 {
		out.Warnings = append(out.Warnings, fmt.Sprintf("a certificate was rejected in calls to %s: compare the nodes with `ca status`, and run `explain` for such a call", status.JoinNames(services)))
	}
	if len(f.Handshakes) > 0 && out.Health() == Healthy {
		out.Found = "Envoy accepts them"
	}
	return out
}

// listRejectingServices returns the services to which all of a local pod's calls have just failed over a certificate.
// The handshakes cannot show this, because they involve neither another node nor Envoy as a client.
func (f NodeFacts) listRejectingServices() (services []string) {
	for _, r := range f.Calls.Recent {
		if r.BadCertificate && r.Failed >= r.Calls && !r.Undated && f.Calls.Callers[r.Caller] && f.Now.Sub(r.Time) <= callFailureTimeout {
			services = append(services, r.Service)
		}
	}
	return sortDistinct(services)
}
