package inbound_test

import (
	"fmt"
	"net"
	"testing"
)

// A pod's redirect to a sidecar does not bypass the entry for the dialed port, for new or open connections.
func TestRedirectKeepsEntry(t *testing.T) {
	t.Parallel()
	for _, f := range families {
		t.Run(f.pod.String(), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, 4180)
			runNft(t, r.pod, "add table inet app", "add chain inet app in { type nat hook prerouting priority dstnat; }", "add rule inet app in tcp dport 8080 redirect to 4180")
			client := caller{in: r.client}
			r.apply("")
			kept := map[string]net.Conn{"direct": client.connect(t, at(f.pod, 4180)), "hook": caller{in: r.node}.connect(t, at(f.pod, 8080))}
			r.expectResets("8080=mesh", kept, map[string]net.Conn{"redirected": client.connect(t, at(f.pod, 8080))})
			for rule, want := range map[string]bool{
				"8080=mesh": false,
				fmt.Sprintf("8080=%s %s", f.client.Prev(), f.client.Next()): false,
				fmt.Sprintf("8080=%s; *=none", f.client):                    false,
				fmt.Sprintf("8080=%s", f.client):                            true,
				fmt.Sprintf("8080=0.0.0.0/0 ::/0 %s", f.client.Prev()):      true,
			} {
				r.apply(rule)
				if got := client.isAdmitted(t, at(f.pod, 8080)); got != want || !(caller{in: r.node}).isAdmitted(t, at(f.pod, 8080)) {
					t.Errorf("%s: the client is admitted: %t, or a probe is refused", rule, got)
				}
			}
		})
	}
}
