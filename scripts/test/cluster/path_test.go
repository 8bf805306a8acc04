package cluster

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// explain names the NetworkPolicy that blocks port 15008 between two nodes, and check fails only if no policy
// explains the loss. An nftables rule drops the packets, before a network that enforces the policy could reject them. The
// test runs serially, because it checks the whole cluster.
func TestDroppedPackets(t *testing.T) {
	const namespace = "dropped"
	c := newScenario(t, namespace)
	place := func(node, name, ports string) string {
		annotations := map[string]string{annotation.KeyService: name, annotation.KeyPorts: ports, annotation.KeyAllow: "*=anyone"}
		return strings.Replace(barePod(name, annotations), "\nspec:\n", "\nspec:\n  nodeName: "+node+"\n", 1) + "---\n"
	}
	policy := renderPolicy("web-only", "podSelector: {matchLabels: {app: web}}, ingress: [{ports: [{port: 8080}]}]")
	c.apply(t, namespace, place("node1", "client", "none")+place("node2", "web", "8080"))
	if c.hasBridgeNetwork(t) {
		c.apply(t, namespace, policy) // a policy that has no effect is not reported
	}
	pods := c.awaitPods(t, namespace, "", 2)
	explain := []string{"explain", namespace + "/client", "web." + namespace + ".aether.internal:8080"}
	c.awaitPlugin(t, 0, explain, "path dropped/client connects to 1 of 1 pods on port 15008")

	c.inNode(t, "node2", "nft", fmt.Sprintf("table inet policy_test { chain forward { type filter hook forward priority -1; ip daddr %s tcp dport 15008 drop; }; }",
		podOnNode(t, pods, "node2").Status.PodIP))
	t.Cleanup(func() {
		if out, err := c.nodeCommand(context.WithoutCancel(t.Context()), "node2", "nft", "delete table inet policy_test").CombinedOutput(); err != nil {
			t.Errorf("%v: %s", err, out)
		}
	})
	c.apply(t, namespace, policy)
	const cause = "the connection to dropped/web on node2 timed out: the ingress rules of NetworkPolicy dropped/web-only lack port 15008"
	c.awaitPlugin(t, 2, explain, "^dropped/client cannot connect to 1 of 1 pods on port 15008: "+cause)
	c.awaitPlugin(t, 0, []string{"check"})

	c.kubectl(t, "delete", "networkpolicy", "web-only", "--namespace", namespace)
	c.awaitPlugin(t, 2, []string{"check"}, "node1 network FAILED: .*dropped/web on node2 timed out", "node2 network (ok|not tested)") // node1 may have no server
}
