package federation

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// explain connects to the ingress of an imported service. Raw TCP connections to the service are refused while no ingress responds.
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
	found, err := p.client.Lookup(t.Context(), payments)
	if err != nil {
		t.Fatal(err)
	}
	awaitDial := func(want error) {
		t.Helper()
		wait.For(t, func() string {
			conn, err := node.Dial(t.Context(), p.client.Netns(), "tcp", net.JoinHostPort(found.Addresses[0], "5432"))
			if err == nil {
				_ = conn.Close()
			}
			if !errors.Is(err, want) {
				return fmt.Sprintf("connect returns %v, want %v", err, want)
			}
			return ""
		})
	}
	awaitDial(nil) // this connection stalls while explain runs
	await(false, "cannot connect to 2 of 2 ingresses: the connection to the ingress of mesh-a timed out")
	awaitDial(syscall.ECONNREFUSED)
	if _, err := p.Owner.Exec(t.Context(), "nft", "delete table inet firewall"); err != nil {
		t.Fatal(err)
	}
	awaitDial(nil)
}

// Calls to an import leave from the caller's pod, so a rule for that pod's address stops them, even with pooled connections.
func TestImportLeavesFromPod(t *testing.T) {
	p := startPair(t, 1)
	awaitCalls := func(want bool) {
		t.Helper()
		wait.For(t, func() string {
			reply, _ := p.client.Curl(t.Context(), "http://"+payments+":9090/")
			raw, _ := p.client.TCP(t.Context(), payments+":5432")
			return describeMismatch(fmt.Sprint(reply.Status == 200, raw.Banner != ""), fmt.Sprint(want, want))
		})
	}
	awaitCalls(true)
	runNft(t, p.Consumer.Netns(), "table inet egress_policy { chain deny { type filter hook forward priority filter; ip saddr "+p.client.IP.String()+
		" tcp dport 15443 ct state new reject with tcp reset; }; }")
	awaitCalls(false)
	runNft(t, p.Consumer.Netns(), "delete table inet egress_policy")
	awaitCalls(true)
}
