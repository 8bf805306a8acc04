package cluster

import (
	"context"
	"fmt"
	"slices"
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
			time.Sleep(policyDelay)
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

// A new policy stops new requests, although the mesh has pooled connections that a client keeps busy. The requests work
// again when the policy is deleted.
func TestNetworkPolicyNewDeny(t *testing.T) {
	t.Parallel()
	const namespace = "deny"
	a := startPolicyApp(t, namespace)
	busy := a.startLoad(t, a.caller.Pod, 20, "-keepalive=false", "-timeout=1s", a.serverURL)
	for _, tt := range []struct {
		direction, rules string
		selected         peer
	}{
		{"ingress", denyIngress, a.server},
		// Its denied ingress shows when the network enforces this policy.
		{"egress", "policyTypes: [Ingress, Egress], egress: [{to: [{podSelector: {matchLabels: {app: control}}}]}]", a.caller},
	} {
		a.createPolicies(t, namespace, renderAppPolicy(tt.selected.Name, tt.rules))
		awaitEnforced(t, tt.selected.Pod, 7000)
		t.Run(tt.direction, func(t *testing.T) { a.wantDenied(t, a.caller.Pod, a.serverURL, a.controlURL) })
		a.deletePolicies(t, namespace)
		a.awaitServer(t)
	}
	busy.Stop(t, load.Want{AnyFailure: true})
}

// policyApp has a client, and two Services on the other node. Policies deny the calls to server, but not to control.
type policyApp struct {
	*cluster
	caller, server        peer
	serverURL, controlURL string
}

// startPolicyApp starts the application in a labeled namespace without policies.
func startPolicyApp(t *testing.T, namespace string) policyApp {
	t.Helper()
	c := newPolicyScenario(t, namespace)
	c.setServicesLabel(t, namespace, mutualTLS)
	c.apply(t, namespace, renderPeer("client", "node1")+renderPeer("server", "node2")+renderPeer("control", "node2"))
	peers := c.awaitPeers(t, namespace, 3)
	server := findPeer(t, peers, "server")
	a := policyApp{c, findPeer(t, peers, "client"), server, "http://" + server.clusterIP, "http://" + findPeer(t, peers, "control").clusterIP}
	a.awaitServer(t)
	return a
}

// awaitServer waits until the client's requests reach the server with mutual TLS.
func (a policyApp) awaitServer(t *testing.T) {
	t.Helper()
	a.awaitResponses(t, a.caller.Pod, a.serverURL, mutualTLS, "server:8080")
}

// wantDenied waits for policyDelay, and then checks that no application responds to any of several calls to a URL. A concurrent
// call to the control URL must get a response, which shows that the calls had enough time.
func (c *cluster) wantDenied(t *testing.T, caller *corev1.Pod, url, control string) {
	t.Helper()
	time.Sleep(policyDelay)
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

// renderHostnamePod returns a pod that uses mesh hostnames, and serves port 8080 as the service with its name.
func renderHostnamePod(name, node string) string {
	return fmt.Sprintf(`
apiVersion: v1
kind: ServiceAccount
metadata: {name: %[1]s}
---
apiVersion: v1
kind: Pod
metadata: {name: %[1]s, labels: {app: %[1]s}, annotations: {endpoint.aether.io/ports: "8080"}}
spec: {serviceAccountName: %[1]s, nodeName: %[2]s, terminationGracePeriodSeconds: 1, containers: [%[3]s]}
---
`, name, node, renderContainer("http:8080", ""))
}

// Calls to mesh hostnames come from the node, which every policy admits. A pod that a policy isolates therefore refuses
// them until it has an access rule. Events name such a pod, and a client whose egress policy does not apply.
func TestNetworkPolicyHostnames(t *testing.T) {
	t.Parallel()
	const namespace = "hostnames"
	const server, control = "http://server.hostnames.aether.internal/", "http://client.hostnames.aether.internal/"
	c := newPolicyScenario(t, namespace)
	c.apply(t, namespace, renderHostnamePod("client", "node1")+renderHostnamePod("server", "node1")+renderHostnamePod("confined", "node2")+
		renderAppPolicy("confined", "policyTypes: [Egress]"))
	client := &c.awaitPods(t, namespace, "", 3)[0]
	c.awaitStatus(t, "200", meshCall{client, server})

	c.createPolicies(t, namespace, renderAppPolicy("server", denyIngress))
	c.wantDenied(t, client, server, control)
	c.awaitEvent(t, namespace, "server", "IsolatedByNetworkPolicy", "")

	c.kubectl(t, "-n", namespace, "annotate", "pod", "server", "inbound.aether.io/allow=*=anyone")
	c.awaitStatus(t, "200", meshCall{client, server})
	c.awaitEvent(t, namespace, "confined", "EgressPolicyBypassed", "")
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
