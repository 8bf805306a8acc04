package node

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// denyIngress is a NetworkPolicy that denies all ingress to the pods of a namespace. No network plugin enforces it.
const denyIngress = `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: default-deny, namespace: %s}
spec: {podSelector: {}, policyTypes: [Ingress]}
`

// allowPort is a NetworkPolicy that admits any client to one port of the pods in the namespace "ports".
const allowPort = `
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: allow-%[1]d, namespace: ports}
spec: {podSelector: {}, ingress: [{ports: [{port: %[1]d}]}]}
`

// Neither pooled connections, mesh hostnames nor port 15009 silently bypass a NetworkPolicy. The subtests share a cluster,
// and the last one needs the value of services.port that the previous one leaves.
func TestNetworkPolicies(t *testing.T) {
	c := startAccessCluster(t, shop, "pooled", "isolated", "ports", "calico", "ranges")
	c.Apply(t, apiservertest.FormatStandIn("crd.projectcalico.org/v1", "NetworkPolicy", "Namespaced"))
	client := c.addNamed(t, shop, servingPod("client"))
	// The connections reach their maximum age during the next subtests.
	awaitAged := c.holdPooledConnections(t, client)
	t.Run("unused connections", func(t *testing.T) { c.checkUnusedConnections(t, client) })
	t.Run("Calico", func(t *testing.T) { c.checkCalicoPolicy(t, client) })
	t.Run("Service range", func(t *testing.T) { c.checkServiceRange(t, client) })
	t.Run("pooled connections", awaitAged)
	t.Run("mesh hostnames", func(t *testing.T) { c.checkIsolatedPod(t, client) })
	t.Run("port 15009", func(t *testing.T) { c.checkPoliciesAddUp(t, client) })
}

// holdPooledConnections keeps calling two servers, and lets a firewall that no registrar sees reject new connections to one of them.
// The result checks that this stops its requests, that the other server's requests move to new connections without a failure, and
// that WebSockets and raw TCP connections stay open.
func (c *cluster) holdPooledConnections(t *testing.T, client *node.Pod) (check func(*testing.T)) {
	t.Helper()
	var open []*heldStream
	addServer := func(name string) (*node.Pod, []*heldStream) {
		g := c.expose(t, c.addNamed(t, "pooled", guardedPod(name, map[string]string{annotation.KeyAllow: "*=anyone"})), client)
		nodetest.AwaitCaptured(t, client, g.Pod)
		attempts := g.listMeshAttempts(client)
		awaitOutcomes(t, attempts, allowAll)
		var requests []*heldStream
		for _, a := range attempts {
			if a.address != g.service.Address(8081) && a.address != netip.AddrPortFrom(g.virtualIP, 8080).String() {
				continue
			}
			conn := dialFrom(t, client, a.address)
			requests = append(requests, holdStream(t, a.String(), func() error {
				if got := tryHTTP(t.Context(), conn, a.target()); got != admitted {
					return fmt.Errorf("request: %s", got)
				}
				return nil
			}))
			open = append(open, holdWebSocket(t, client, a.address, a.target()))
		}
		open = append(open, holdTCP(t, client, g.service.Address(5433)))
		return g.Pod, requests
	}
	denied, toDenied := addServer("denied")
	allowed, toAllowed := addServer("allowed")
	blockConnections(t, denied, "", "reject with tcp reset")
	wantAlive(t, toDenied...)
	var dials []packetRule
	for _, number := range []int{8080, 15008} {
		dials = append(dials, addPacketRule(t, allowed, fmt.Sprint("port", number), "prerouting priority -400", fmt.Sprint("iif != lo tcp flags syn tcp dport ", number, " counter")))
	}
	return func(t *testing.T) {
		t.Helper()
		awaitClosed(t, toDenied...)
		for _, rule := range dials {
			wait.Until(t, "Envoy has replaced its connection to "+rule.table, func() bool { return rule.countPackets(t) > 0 })
		}
		wantAlive(t, append(open, toAllowed...)...)
	}
}

// checkUnusedConnections checks that Envoy keeps no raw TCP connection without a caller. A later call would get it, and bypass a
// policy that had begun to deny that call. Envoy is left with such connections when one failed attempt fails all waiting callers.
func (c *cluster) checkUnusedConnections(t *testing.T, client *node.Pod) {
	t.Helper()
	g := c.expose(t, c.addNamed(t, shop, guardedPod("lossy", nil)), client)
	nodetest.AwaitCaptured(t, client, g.Pod)
	for _, address := range []string{g.service.Address(5433), podAddress(g.Pod, 5432)} {
		wait.Until(t, address+" responds", func() bool { _, err := probeTCP(t.Context(), client, address); return err == nil })
		// The first connections succeed with their second SYN. By then, a refused call has failed the callers of its worker.
		const delayed, syn = 8, "iif != lo tcp flags & (syn | ack) == syn"
		rule := addPacketRule(t, g.Pod, "lossy", "prerouting priority -400",
			fmt.Sprintf("%[1]s numgen inc mod 1000000 < %[2]d counter drop; %[1]s reject with tcp reset", syn, delayed))
		var calls sync.WaitGroup
		for range delayed {
			calls.Go(func() { _, _ = probeTCP(t.Context(), client, address) }) // some of them fail
		}
		wait.Until(t, "the first SYNs are lost", func() bool { return rule.countPackets(t) == delayed })
		if server, err := probeTCP(t.Context(), client, address); err == nil {
			t.Fatalf("%s responded to a blocked call", server)
		}
		rule.remove(t)
		calls.Wait()
		wait.For(t, func() string {
			open, err := connection.ListWithDials(client.Netns)
			must(t, err)
			if slices.ContainsFunc(open, func(c connection.Open) bool { return c.Remote.Addr().Unmap() == g.IP() }) {
				return fmt.Sprintf("after the calls to %s, the client has the connections %+v", address, open)
			}
			return ""
		})
	}
}

// checkIsolatedPod checks that a pod with an ingress policy refuses calls to its mesh hostnames until it has an access
// rule, but only while services.port is target.
func (c *cluster) checkIsolatedPod(t *testing.T, client *node.Pod) {
	t.Helper()
	n := c.node
	g := c.expose(t, c.addNamed(t, "isolated", guardedPod("server", nil)), client)
	nodetest.AwaitCaptured(t, client, g.Pod)
	attempts := g.listMeshAttempts(client)
	byName := slices.DeleteFunc(slices.Clone(attempts), func(a attempt) bool { return a.name == "" })
	// The network plugin decides the calls to Services and pod IPs.
	isByAddress := func(a attempt) bool { return a.name == "" }
	awaitOutcomes(t, attempts, allowAll)

	c.Apply(t, fmt.Sprintf(denyIngress, "isolated"))
	awaitOutcomes(t, attempts, isByAddress)
	c.awaitEvent(t, g.Pod, "refuses calls to its mesh hostnames", "default-deny", "*=anyone")
	if events := c.Kubectl(t, "get", "events", "-n", "isolated", "--field-selector=reason=IsolatedByNetworkPolicy"); !strings.Contains(events, "pod/server") {
		t.Errorf("events with the reason IsolatedByNetworkPolicy: %q", events)
	}
	c.AnnotatePod(t, g.Pod, map[string]string{annotation.KeyAllow: "*=anyone"})
	awaitOutcomes(t, attempts, allowAll)
	c.AnnotatePod(t, g.Pod, map[string]string{annotation.KeyAllow: ""})
	awaitOutcomes(t, attempts, isByAddress)

	restart := func(flags ...string) {
		must(t, n.Registrar.Kill())
		n.Registrar.AppendArgs(flags...)
		must(t, n.StartRegistrar(t.Context()))
		must(t, n.WaitReady(t.Context()))
	}
	before := g.Servers()[0].Log()
	stop := keepCalling(t, byName)
	restart()
	awaitOutcomes(t, byName, allowNone)
	stop()
	if calls := strings.TrimPrefix(g.Servers()[0].Log(), before); calls != "" {
		t.Errorf("the application was called during the registrar's restart:\n%s", calls)
	}

	restart("--services-port=15009")
	awaitOutcomes(t, attempts, allowAll)
	c.awaitEvent(t, g.Pod, "once services.port is target", "default-deny")
}

// checkPoliciesAddUp checks that, with the value 15009, a pod whose policy lists ports joins once another policy allows port
// 15009, and that check then warns.
func (c *cluster) checkPoliciesAddUp(t *testing.T, client *node.Pod) {
	t.Helper()
	server := c.addNamed(t, "ports", guardedPod("server", nil))
	nodetest.AwaitCaptured(t, client, server)
	c.Apply(t, fmt.Sprintf(allowPort, 8080))
	c.awaitEvent(t, server, "allow-8080", "15009")
	wait.Until(t, "the pod has left the mesh", func() bool {
		conn, err := node.Dial(t.Context(), client.Netns, "tcp", netip.AddrPortFrom(server.IP(), 9).String())
		if err == nil {
			_ = conn.Close()
		}
		return errors.Is(err, syscall.ECONNREFUSED)
	})

	c.Apply(t, fmt.Sprintf(allowPort, 15009))
	nodetest.AwaitCaptured(t, client, server)
	const warning = "allows port 15009, through which its peers in the mesh reach all ports of the pod"
	c.awaitEvent(t, server, "allow-15009", warning)
	wait.For(t, func() string {
		results := nodetest.QueryRegistrar[[]struct{ Warnings []string }](t, c.node, "check")
		if warnings := fmt.Sprint(results); !strings.Contains(warnings, warning) {
			return "warnings of check: " + warnings
		}
		return ""
	})
}
