package node

import (
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// dropArrivals makes a pod drop the packets that match an nftables expression, as a NetworkPolicy would.
func dropArrivals(t *testing.T, p *node.Pod, match string) {
	t.Helper()
	inPod(t, p, "nft", "table inet outage { chain in { type filter hook prerouting priority -400; "+match+" drop; }; }")
}

// exhaustUnreachableAddresses makes a pod of ops dial more blocked ports than the registrar tracks for it. The blocked
// port must still be refused for shop.
func exhaustUnreachableAddresses(t *testing.T, n neighbors) {
	t.Helper()
	prober, blocked := n.addNamed(t, ops, servingPod("prober")), n.addNamed(t, ops, servingPod("blocked"))
	nodetest.AwaitCaptured(t, prober, blocked)
	nodetest.AwaitCaptured(t, n.client, blocked)
	dropArrivals(t, blocked, "tcp dport 20000-20149")
	for port := range uint16(150) {
		conn, err := node.Dial(t.Context(), prober.Netns, "tcp", podAddress(blocked, 20000+port))
		must(t, err)
		t.Cleanup(func() { _ = conn.Close() })
	}
	awaitRefused(t, n.client, podAddress(blocked, 20000))
}
