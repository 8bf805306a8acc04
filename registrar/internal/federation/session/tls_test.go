package session

import (
	"crypto/x509"
	"crypto/x509/pkix"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
)

// A peer's critical directoryName constraint is enforced instead of rejected, whether a SPIFFE ID or a hostname identifies the peer.
func TestCriticalNameConstraints(t *testing.T) {
	t.Parallel()
	const id = "spiffe://b.example/sessions"
	root := pkitest.NewRoot(t, "root", pkitest.WithPermitted(true, pkitest.EncodeDirectoryName("Example")))
	for organization, want := range map[string]string{"Example": "<nil>", "Other": "do not permit the directoryName"} {
		issuer := root.Issue(t, "", pkitest.WithSubject(pkix.Name{Organization: []string{organization}}))
		leaf := issuer.IssueSVID(t, id, func(c *pkitest.CA) { c.Cert.DNSNames = []string{"b.example"} })
		for _, identity := range []string{id, "b.example"} {
			p := Peer{TrustDomain: "b.example", Identity: identity, Roots: []*x509.Certificate{root.Cert}}
			if err := p.verifyChain([]*x509.Certificate{leaf.Cert, issuer.Cert}, time.Now()); !strings.Contains(fmt.Sprint(err), want) {
				t.Errorf("%s from %s: %v, want %s", identity, organization, err, want)
			}
		}
	}
}
