package federation

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// explain connects to the ingress of an imported service.
func TestExplainBlockedIngress(t *testing.T) {
	p := startPair(t, 1)
	await := func(works bool, want string) {
		t.Helper()
		wait.For(t, func() string {
			out, err := p.Consumer.Registrar(t.Context(), "explain", "--verbose", "--admin-socket=/run/portolan/admin.sock", "client", payments+":8080")
			if (err == nil) != works || !strings.Contains(out, want) {
				return "want " + want + ", got:\n" + out
			}
			return ""
		})
	}
	await(true, "connects to 2 of 2 ingresses")
	if _, err := p.Owner.Exec(t.Context(), "nft", "table inet firewall { chain in { type filter hook input priority 0; tcp dport 15443 drop; }; }"); err != nil {
		t.Fatal(err)
	}
	await(false, "cannot connect to 2 of 2 ingresses: the connection to the ingress of mesh-a timed out")
}
