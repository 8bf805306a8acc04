package node

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os/exec"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// `registrar check` proves that a probe passes a strict pod's filter in each IP family, and fails if the network drops
// the token on the way. Its probes are not counted as plaintext.
func TestCheckProvesProbePath(t *testing.T) {
	// The registrar must not restore a filter before the test has seen that it is missing.
	n := startNode(t, node.Options{RegistrarFlags: []string{"--sweep-interval=1h"}})
	awaitCheck := func(status int, wants ...string) {
		t.Helper()
		wait.Within(t, readyTimeout, func() string {
			out, err := exec.CommandContext(t.Context(), n.Binary("registrar"), "check", "--verbose", "--admin-socket=/run/portolan/admin.sock").CombinedOutput()
			got := 0
			if exit, ok := errors.AsType[*exec.ExitError](err); ok {
				got = exit.ExitCode()
			}
			for _, want := range wants {
				if got != status || !strings.Contains(strings.Join(strings.Fields(string(out)), " "), want) {
					return fmt.Sprintf("want exit status %d and %q, got %v:\n%s", status, want, err, out)
				}
			}
			return ""
		})
	}
	const passed = "probes ok a test probe passed"
	awaitCheck(0, "probes not tested", " passed, 1 not tested")
	client := addClient(t, n, "client")
	awaitCheck(0, passed)
	restore := dropTokens(t, client, client.IP())
	awaitCheck(0, "probes warning: with an access rule")
	restore()

	spec := paymentsPod("payments-1", "8080", "http:8080")
	spec.Annotations[annotation.KeyStrict] = "true"
	strict := addPod(t, n, spec)
	awaitCheck(0, passed, "plaintext ok 0 connections from outside the mesh admitted, 0 refused")
	for _, ip := range strict.IPs() {
		restore := dropTokens(t, strict, ip)
		awaitCheck(2, "default/payments-1: send a test probe to "+ip.String()+": it did not arrive with the pod's token", "add <probe port>=<node range> to", "1 of ")
		if conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", netip.AddrPortFrom(ip, 8080).String()); err == nil {
			_ = conn.Close()
			t.Errorf("a real probe of %s passes although check fails", ip)
		}
		restore()
	}
	awaitCheck(0, passed, fmt.Sprintf("plaintext note: default/payments port 8080: 0 admitted, %d refused", len(strict.IPs())))
	awaitRegistrarOutput(t, n, "console --node -o json", 0, `"lastRefused":"\d{4}-`)

	inPod(t, strict, "nft", "delete", "table", "inet", "portolan_inbound")
	awaitCheck(2, "access rules FAILED: default/payments-1: its packet filter is missing", passed)
}

// dropTokens clears the acknowledgment number of SYNs to a pod's address before its filter sees them, as a network
// plugin that normalizes TCP headers would.
func dropTokens(t *testing.T, p *node.Pod, ip netip.Addr) (restore func()) {
	t.Helper()
	family := "ip6"
	if ip.Is4() {
		family = "ip"
	}
	inPod(t, p, "nft", fmt.Sprintf("add table inet scrub; add chain inet scrub in { type filter hook prerouting priority -400; }; "+
		"add rule inet scrub in %s daddr %s tcp flags == syn tcp ackseq set 0", family, ip))
	return func() { inPod(t, p, "nft", "delete", "table", "inet", "scrub") }
}
