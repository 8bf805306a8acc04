package check

import (
	"fmt"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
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
	out := &Result{Problems: listFindings(append([]model.Problem{{Cause: f.Roots}}, problems...)...), Warnings: listFindings(warnings...)}
	for _, id := range f.Expiring {
		out.Problems = append(out.Problems, Finding{Cause: id + " has no certificate, or one that expires soon and was not renewed", Fix: "check the registrar's log"})
	}
	for _, h := range f.Handshakes {
		if h.Alert != "" {
			out.Problems = append(out.Problems, Finding{
				Cause: fmt.Sprintf("Envoy rejects the certificates from %q with the TLS alert %q, so new connections fail", h.Issuer, h.Alert),
				Fix:   "replace that CA with one that meets the requirements in docs/reference/certificates.md#refused-secrets",
			})
		}
	}
	if services := f.listRejectingServices(); len(services) > 0 && len(out.Problems) == 0 {
		out.Warnings = append(out.Warnings, Finding{
			Cause: "a certificate was rejected in calls to " + text.JoinNames(services), Fix: "compare the nodes with `ca status`, and run `explain` for such a call",
		})
	}
	if len(f.SlowCAs) > 0 {
		out.Notes = append(out.Notes, Finding{
			Cause:  "new connections cost more CPU time, because a CA has a key that is slow to verify",
			Detail: text.JoinNames(sortDistinct(f.SlowCAs)),
			Fix:    "if your policy allows it, use a CA with P-256 or RSA keys (see docs/guides/own-ca.md#create-the-secret)",
		}.toNote())
	}
	if len(f.Handshakes) > 0 && out.Health() == Healthy {
		out.Found = "Envoy accepts them"
	}
	return out
}

// listRejectingServices returns the services to which all of a local pod's calls have just failed over a certificate.
// The handshakes cannot show this, because they involve neither another node nor Envoy as a client.
func (f NodeFacts) listRejectingServices() (services []string) {
	identities := f.Calls.Pods.indexIdentities()
	for _, r := range f.Calls.Recent {
		if r.BadCertificate && r.Failed >= r.Calls && !r.Undated && identities[r.Caller] != "" && f.Now.Sub(r.Time) <= callFailureTimeout {
			services = append(services, r.Service)
		}
	}
	return sortDistinct(services)
}
