package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const denyIngress = "policyTypes: [Ingress]"

// Policies that list ports need no edit. With the label, the allowed ports use mutual TLS and the others stay blocked, by
// Service and by pod IP, on one node and across nodes.
func TestNetworkPolicyPorts(t *testing.T) {
	t.Parallel()
	ingress := renderAppPolicy("by-number", "ingress: [{ports: [{port: 8080}]}]") + renderAppPolicy("by-name", "ingress: [{ports: [{port: lines}]}]")
	manifests := renderAppPolicy("egress", "policyTypes: [Egress], egress: [{ports: [{port: 8080}]}]") +
		renderPeer("open-1", "node1") + renderPeer("open-2", "node2") +
		renderPeer("by-number", "node1") + renderPeer("by-name", "node2") + renderPeer("egress", "node1")
	allowed := func(c cell) bool {
		return (c.to != "by-number" || c.port == 8080) && (c.to != "by-name" || c.port == 7000) && (c.from != "egress" || c.port == 8080)
	}
	for name, want := range map[string]transport{"unlabeled": plaintext, "labeled": mutualTLS} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			namespace := "ports-" + name
			c := newPolicyScenario(t, namespace)
			c.setServicesLabel(t, namespace, want)
			packets := c.startNodeTap(t)
			c.apply(t, namespace, manifests)
			peers := c.awaitPeers(t, namespace, 5)
			server, client := findPeer(t, peers, "by-number"), findPeer(t, peers, "egress")
			// These policies come last, so that they show when each node has applied everything.
			c.createPolicies(t, namespace, ingress)
			awaitEnforced(t, server.Pod, 9090)
			awaitEnforced(t, findPeer(t, peers, "by-name").Pod, 9090)
			time.Sleep(networkDelay) // no call has opened a connection yet
			c.wantMatrix(t, packets, peers, allowed, want)
			// The server knows the client's identity, so the TLS is mutual.
			c.awaitResponses(t, client.Pod, "http://"+server.clusterIP, want, "by-number:8080")
		})
	}
}

func findPeer(t *testing.T, peers []peer, name string) peer {
	t.Helper()
	i := slices.IndexFunc(peers, func(p peer) bool { return p.Name == name })
	if i < 0 {
		t.Fatalf("no pod %s", name)
	}
	return peers[i]
}

// Every deny stops new requests, although the mesh has pooled connections that clients keep busy: a new ingress or egress
// policy, a policy that reaches a running server only later, and a firewall. No registrar can see the last two. The requests
// work again when the denies are removed.
func TestNetworkPolicyNewDeny(t *testing.T) {
	t.Parallel()
	const namespace = "deny"
	c := newPolicyScenario(t, namespace)
	c.setServicesLabel(t, namespace, mutualTLS)
	unmeshed := strings.Replace(renderPeer("late", "node2"), "labels:", `annotations: {aether.io/services: "false"}, labels:`, 1)
	c.apply(t, namespace, renderPeer("client", "node1")+renderPeer("confined", "node1")+unmeshed+
		renderPeer("control", "node2")+renderPeer("open", "node2")+renderPeer("server", "node2")+renderPeer("walled", "node2")+
		renderPolicy("late", "podSelector: {matchLabels: {isolated: late}}, "+denyIngress))
	peers := c.awaitPeers(t, namespace, 7)
	find := func(name string) peer { return findPeer(t, peers, name) }
	calls := map[string]meshCall{
		"ingress": {find("client").Pod, "http://" + find("server").clusterIP}, "egress": {find("confined").Pod, "http://" + find("open").clusterIP},
		"late": {find("client").Pod, "http://" + find("late").clusterIP}, "firewall": {find("client").Pod, "http://" + find("walled").clusterIP},
	}
	c.awaitResponses(t, calls["late"].from, calls["late"].url, plaintext, "late:8080")
	for name, server := range map[string]string{"ingress": "server", "egress": "open", "firewall": "walled"} {
		c.awaitResponses(t, calls[name].from, calls[name].url, mutualTLS, server+":8080")
	}
	var busy load.Group
	for _, call := range calls {
		busy = append(busy, load.Call(t, c.enterPod(call.from), call.url+"?rate=10&fresh=true"))
	}
	busy.AwaitCalls(t, 10)

	// The denied ingress of confined shows when the network enforces its policy.
	c.createPolicies(t, namespace, renderAppPolicy("server", denyIngress)+
		renderAppPolicy("confined", "policyTypes: [Ingress, Egress], egress: [{to: [{podSelector: {matchLabels: {app: control}}}]}]"))
	c.kubectl(t, "-n", namespace, "label", "pod", "late", "isolated=late")
	openFirewall := c.closeFirewall(t, find("walled").Pod)
	for _, name := range []string{"server", "confined", "late", "walled"} {
		awaitEnforced(t, find(name).Pod, 7000)
	}
	time.Sleep(policyDelay)
	for name, call := range calls {
		t.Run(name, func(t *testing.T) { c.wantDenied(t, call.from, call.url, "http://"+find("control").clusterIP) })
	}

	c.deletePolicies(t, namespace)
	openFirewall()
	c.awaitStatus(t, "200", slices.Collect(maps.Values(calls))...)
	busy.Stop(t, load.Want{AnyFailure: true})
}

// closeFirewall makes a pod's node drop the new connections that it forwards to the pod, until the result is called or the test ends.
func (c *cluster) closeFirewall(t *testing.T, pod *corev1.Pod) (open func()) {
	t.Helper()
	table := "table ip firewall_" + pod.Namespace
	c.inNode(t, pod.Spec.NodeName, "nft", table+" { chain forward { type filter hook forward priority -200; ip daddr "+pod.Status.PodIP+" ct state new drop; }; }")
	open = sync.OnceFunc(func() {
		if out, err := c.nodeCommand(context.WithoutCancel(t.Context()), pod.Spec.NodeName, "nft", "delete "+table).CombinedOutput(); err != nil {
			t.Errorf("delete %s: %v: %s", table, err, out)
		}
	})
	t.Cleanup(open)
	return open
}

// policyApp has a client, and a Service on the other node.
type policyApp struct {
	*cluster
	caller, server peer
	serverURL      string
}

// startPolicyApp starts the application in a labeled namespace without policies.
func startPolicyApp(t *testing.T, namespace string) policyApp {
	t.Helper()
	c := newPolicyScenario(t, namespace)
	c.setServicesLabel(t, namespace, mutualTLS)
	c.apply(t, namespace, renderPeer("client", "node1")+renderPeer("server", "node2"))
	peers := c.awaitPeers(t, namespace, 2)
	server := findPeer(t, peers, "server")
	a := policyApp{c, findPeer(t, peers, "client"), server, "http://" + server.clusterIP}
	a.awaitResponses(t, a.caller.Pod, a.serverURL, mutualTLS, "server:8080")
	return a
}

// wantDenied checks that no application responds to any of several calls to a URL. A concurrent
// call to the control URL must get a response, which shows that the calls had enough time.
func (c *cluster) wantDenied(t *testing.T, caller *corev1.Pod, url, control string) {
	t.Helper()
	const calls = 10 // each of Envoy's workers has its own pool
	args := append([]string{"reach", "-expect=1", "-timeout=" + blockedTimeout.String(), control}, slices.Repeat([]string{url}, calls)...)
	var servers []answer.Reach
	c.runPodserver(t, caller, &servers, args...)
	if !hasResponded(servers[0]) {
		t.Errorf("%s from %s: %s, although no policy denies it", control, caller.Name, servers[0].Error)
	}
	if slices.ContainsFunc(servers[1:], hasResponded) {
		t.Errorf("%s from %s: denied calls got responses: %v", url, caller.Name, servers[1:])
	}
}

// renderHostnamePod returns a pod that uses mesh hostnames, and serves HTTP at port 8080 and raw TCP at port 7000 as the service
// with its name.
func renderHostnamePod(name, node string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: ServiceAccount
metadata: {name: %[1]s}
---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, labels: {app: %[1]s}, annotations: {endpoint.aether.io/ports: "8080,7000=tcp"}}
spec: {serviceAccountName: %[1]s, nodeName: %[2]s, terminationGracePeriodSeconds: 1, containers: [%[3]s]}
---
`, name, node, renderContainer("http:8080 tcp:7000", ""))
}

// Policies select both ends of a call to a mesh hostname, even on one node. Port 15008 leads to all ports, so a pod with an ingress
// policy also refuses the admitted callers until it has an access rule.
func TestNetworkPolicyHostnames(t *testing.T) {
	t.Parallel()
	const namespace = "hostnames"
	c := newPolicyScenario(t, namespace)
	c.apply(t, namespace, renderHostnamePod("client", "node1")+renderHostnamePod("closed", "node1")+renderHostnamePod("confined", "node1")+
		renderHostnamePod("other", "node2")+renderHostnamePod("picky", "node2"))
	c.kubectl(t, "-n", namespace, "annotate", "pod", "closed", "inbound.aether.io/strict=true")
	pods := c.awaitPods(t, namespace, "", 5)
	client, closed, confined, other, picky := &pods[0], &pods[1], &pods[2], &pods[3], &pods[4]
	hostname := func(pod *corev1.Pod) string { return pod.Name + "." + namespace + ".aether.internal" }
	call := func(from, to *corev1.Pod) meshCall { return meshCall{from, "http://" + hostname(to) + "/"} }
	c.awaitStatus(t, "200", call(client, closed), call(client, picky), call(confined, client), call(confined, other), call(other, picky))

	c.createPolicies(t, namespace, renderAppPolicy("confined", "policyTypes: [Egress]")+
		renderAppPolicy("client", "policyTypes: [Egress], egress: [{to: [{podSelector: {}}], ports: [{port: 15008}]}]")+
		renderAppPolicy("picky", "ingress: [{from: [{podSelector: {matchLabels: {app: client}}}], ports: [{port: 15008}]}]")+
		renderAppPolicy("closed", denyIngress))
	awaitEnforced(t, picky, 8080)
	awaitEnforced(t, closed, 15008)
	delay := time.After(policyDelay)
	c.awaitEvent(t, namespace, "picky", "IsolatedByNetworkPolicy", "")
	t.Run("admitted caller without a rule", func(t *testing.T) { c.awaitStatus(t, "403", call(client, picky)) })
	c.kubectl(t, "-n", namespace, "annotate", "pod", "picky", "inbound.aether.io/allow=*=anyone")
	<-delay
	for name, tt := range map[string]struct{ from, to, allowed *corev1.Pod }{
		"egress to the same node": {confined, client, confined}, "egress to another node": {confined, other, confined},
		"ingress from the same node": {client, closed, picky}, "ingress that admits another pod": {other, picky, client},
	} {
		t.Run(name, func(t *testing.T) {
			c.wantDenied(t, tt.from, "http://"+hostname(tt.to), "http://"+hostname(tt.allowed))
			c.wantDenied(t, tt.from, "tcp://"+hostname(tt.to)+":7000", "tcp://"+hostname(tt.allowed)+":7000")
		})
	}
}

// Pods that use mesh hostnames resolve the cluster's names if CoreDNS admits only pods. The test runs serially, because
// the policy affects the whole cluster.
func TestNetworkPolicyCoreDNS(t *testing.T) {
	const namespace = "resolvers"
	c := newPolicyScenario(t, namespace)
	c.apply(t, namespace, renderHostnamePod("hostnames-1", "node1")+renderHostnamePod("hostnames-2", "node2")+
		renderDaemonSet("outside", renderContainer("http:8080", "")))
	pods := c.awaitPods(t, namespace, "", 2*nodes)
	c.restrictCoreDNS(t)
	for i := range pods {
		t.Run(pods[i].Labels["app"]+" on "+pods[i].Spec.NodeName, func(t *testing.T) {
			for _, network := range []string{"udp", "tcp"} {
				var got answer.DNS
				c.runPodserver(t, &pods[i], &got, "lookup", "-network="+network, "kubernetes.default.svc.cluster.local")
				if len(got.Addresses) == 0 {
					t.Errorf("lookup over %s: %+v, want an address", network, got)
				}
			}
		})
	}
}

// restrictCoreDNS admits only pods to CoreDNS until the test ends, and waits for both changes to take effect.
func (c *cluster) restrictCoreDNS(t *testing.T) {
	t.Helper()
	const namespace, name = "kube-system", "only-pods"
	coreDNS := &c.awaitPods(t, namespace, "k8s-app=kube-dns", 1)[0]
	awaitOutsiders := func(admitted bool) {
		t.Helper()
		wait.Until(t, fmt.Sprintf("CoreDNS admits clients other than pods: %v", admitted), func() bool { return acceptsConnection(coreDNS, 53) == admitted })
	}
	awaitOutsiders(true)
	c.createPolicies(t, namespace, renderPolicy(name, "podSelector: {matchLabels: {k8s-app: kube-dns}}, ingress: [{from: [{namespaceSelector: {}}]}]"))
	t.Cleanup(func() {
		if err := c.client.NetworkingV1().NetworkPolicies(namespace).Delete(context.WithoutCancel(t.Context()), name, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		awaitOutsiders(true)
	})
	awaitOutsiders(false)
}

// Calls that a policy denies are no failure of the mesh, while the policy exists or afterward. The test runs serially,
// because it checks the whole cluster.
func TestNetworkPolicyCheck(t *testing.T) {
	const namespace = "denied"
	a := startPolicyApp(t, namespace)
	// Only one attempt, because a failure that expires would pass a later one.
	wantNoFailure := func(when string) {
		t.Helper()
		if out, err := a.runPlugin(t, "check"); err != nil {
			t.Errorf("check %s: %v:\n%s", when, err, out)
		}
	}
	a.createPolicies(t, namespace, renderAppPolicy("server", denyIngress))
	// These calls need new connections, because startPolicyApp has used only port 8080 of the Service.
	address := a.server.Status.PodIP
	awaitEnforced(t, a.server.Pod, 7000)
	// The default timeout lasts until the mesh gives up, even if the network drops the packets.
	var servers []answer.Reach
	a.runPodserver(t, a.caller.Pod, &servers, "reach", a.serverURL+":90", "tcp://"+a.server.clusterIP+":70",
		"http://"+address+":9090", "tcp://"+address+":7000")
	if slices.ContainsFunc(servers, hasResponded) {
		t.Fatalf("denied calls got responses: %v", servers)
	}
	wantNoFailure("after denied calls")
	a.deletePolicies(t, namespace)
	wait.Until(t, "the network has removed the policy", func() bool { return acceptsConnection(a.server.Pod, 7000) })
	wantNoFailure("after the policy was deleted")
}

func hasResponded(server answer.Reach) bool { return server.Pod != "" }
