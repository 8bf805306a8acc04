package node

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// explain and check open real connections, so they notice a network that blocks the mesh's ports.
func TestBlockedPath(t *testing.T) {
	// With -count, the next run would find this run's call in the servers' logs.
	logs := nodetest.Scratch(t)
	t.Cleanup(func() { must(t, os.RemoveAll(logs)) })
	c := startServicesCluster(t)
	addNamed := func(name, service string) *node.Pod {
		spec := servingPod(name, "http:8080", "tcp:5432")
		spec.Annotations = map[string]string{annotation.KeyService: service, annotation.KeyPorts: "8080,5432=tcp"}
		p := c.addEdited(t, spec, func(object *corev1.Pod) {
			object.Labels, object.Spec.Hostname, object.Spec.Subdomain = map[string]string{"name": name}, name, service
		})
		nodetest.CountArrivals(t, p)
		return p
	}
	client, open, dropping, rejecting := addNamed("client", "client"), addNamed("web-1", "web"), addNamed("web-2", "web"), addNamed("db-1", "db")
	c.addService(t, "web", open, dropping)
	// These pods stand for pods on node2, whose Envoy listens on port 15008, and responds with the marker at the other ports.
	remote, deleted := c.addOutsider(t, "remote"), c.addOutsider(t, "deleted")
	for _, p := range []*node.Pod{remote, deleted} {
		serveTLS(t, p, port.MeshInbound)
		setTTL(t, p, "postrouting", 192)
	}
	c.createRemoteRecord(t, client, remote, true)
	c.createRemoteRecord(t, rejecting, deleted, true)

	const meshName, service = "explain shop/client web.shop.aether.internal:8080", "explain shop/client web.shop.svc:80"
	onePod, address := "explain shop/client web-2.web.shop.aether.internal:5432", "explain shop/client "+podAddress(dropping, 5432)
	awaitOutputs(t, c.node,
		output{meshName, 0, `path shop/client connects to 2 of 2 pods on port 15008`},
		output{service, 0, "path shop/client connects to 2 of 2 pods on port 8080"},
		output{onePod, 0, "connects to 1 of 1 pods on port 15008"},
		output{address, 0, "connects to 1 of 1 pods on port 5432"},
	)
	nodetest.WantOnlyMesh(t, open, dropping)
	awaitOutputs(t, c.node, output{"check", anyStatus, "network ok connected to pods on 1 of 1 other nodes"})

	const meshPorts = dialedPort + "{ 15008, 8080, 5432 }"
	addFirewallRule(t, dropping, meshPorts+" drop")
	addFirewallRule(t, remote, meshPorts+" drop")
	addFirewallRule(t, rejecting, meshPorts+" reject with tcp reset")
	// The record of this pod stays, as it does until the registrar on its node has seen the deletion.
	c.DeletePod(t, deleted)
	// The first policy admits another client, and the second selects other pods.
	for name, spec := range map[string]string{
		"web-ports": "{podSelector: {matchLabels: {name: web-2}}, ingress: [{ports: [{port: 8080}], from: [{podSelector: {matchLabels: {name: other}}}]}]}",
		"unrelated": "{podSelector: {matchLabels: {name: other}}}",
	} {
		c.Apply(t, fmt.Sprintf("{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: %s, namespace: shop}, spec: %s}", name, spec))
	}
	const timedOut = `: the connection to shop/web-2 on \S+ timed out: the ingress rules of NetworkPolicy shop/web-ports `
	awaitOutputs(t, c.node,
		output{meshName, 2, `^\S+ cannot connect to 1 of 2 pods on port 15008` + timedOut + "lack port 15008: allow TCP port 15008 from shop/client; in addition, the pod refuses calls to its mesh hostnames"},
		output{service, 2, "^shop/client cannot connect to 1 of 2 pods on port 8080" + timedOut + "allow port 8080 only for some peers"},
		output{onePod, 2, `^\S+ cannot connect to 1 of 1 pods on port 15008`},
		output{address, 2, "^shop/client cannot connect to 1 of 1 pods on port 5432"},
		output{"explain shop/client db-1.db.shop.aether.internal:5432", 2, `^\S+ cannot connect to .* was refused: check that Envoy runs`},
		output{"check", 2, "network FAILED: this node's pods cannot connect to port 15008 of 1 of 1 sampled pods, on node2: the connection to shop/remote on node2 timed out: .*security groups" +
			".* network warning: .* port 5432 of 1 of 1 sampled pods"},
	)
	// Envoy has had the seconds of the timeouts to count and log the connections that succeeded.
	if counted := readTrafficCounters(t); counted != "" {
		t.Errorf("the test connections were counted:\n%s", counted)
	}
	if log := c.node.Envoy.Log(); strings.Contains(log, `"dialled"`) {
		t.Errorf("the test connections were logged:\n%s", log)
	}
	wantNoCalls(t, open)
	wantNoCalls(t, dropping)
	wait.For(t, func() string { // a real call does change the counters
		if _, err := client.Curl(t.Context(), "http://web-1.web.shop.aether.internal:8080/"); err != nil || readTrafficCounters(t) == "" {
			return fmt.Sprintf("a real call is not counted: %v", err)
		}
		return ""
	})
}

// If the network resets the TTL in either direction, calls fail immediately, and explain and check name the cause and the
// setting. Calls that a NetworkPolicy denies are only a warning, even after the policy is deleted.
func TestChangedTTLAndPolicies(t *testing.T) {
	c := startServicesCluster(t)
	addNamed := func(name string) *node.Pod {
		spec := servingPod(name, "http:8080")
		spec.Annotations = map[string]string{annotation.KeyService: name, annotation.KeyPorts: "8080"}
		return c.addEdited(t, spec, func(object *corev1.Pod) {
			object.Labels, object.Spec.ServiceAccountName = map[string]string{"name": name}, name
		})
	}
	client, inward, outward, denied, isolated := addNamed("client"), c.addServer(t, "inward"), c.addServer(t, "outward"), c.addServer(t, "denied"), addNamed("isolated")
	c.Kubectl(t, "-n", shop, "label", "pod", "denied", "name=denied")
	c.Apply(t, "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed, namespace: shop}, "+
		"spec: {podSelector: {matchExpressions: [{key: name, operator: In, values: [denied, isolated]}]}}}")
	var addresses []string
	for _, p := range []*node.Pod{inward, outward, denied} {
		addresses = append(addresses, c.addService(t, p.Spec.Name, p).Address(80))
	}
	nodetest.AwaitCaptured(t, client, inward, outward, denied, isolated)
	const refuses = "the pod refuses calls to its mesh hostnames, because port 15008 leads to all its ports, which NetworkPolicy closed cannot tell apart"
	awaitOutputs(t, c.node,
		output{"explain shop/client denied.shop.svc:80", 0, "connects to 1 of 1 pods on port 8080"}, // no network plugin enforces the policy
		output{"explain shop/client isolated.shop.aether.internal:8080", 2, "^shop/isolated: " + refuses},
		output{"access", anyStatus, refuses + `.* port 8080: \S*anyone \([^)]*\), except by hostname`},
		output{"status", 0, "services.port: target"},
		output{"check", anyStatus, "pods warning: shop/isolated: " + refuses},
	)

	setTTL(t, inward, "prerouting", 64)
	setTTL(t, outward, "postrouting", 64)
	addFirewallRule(t, denied, dialedPort+"8080 reject with tcp reset")
	for _, address := range addresses {
		if _, err := callHTTP(t.Context(), client, address); err == nil || !strings.Contains(err.Error(), "reset reason: remote connection failure") {
			t.Errorf("the call to %s returned %v, want a connection failure instead of a timeout", address, err)
		}
	}
	const cause = "[^;]* got a response without the mesh's TTL: the network changes TTLs[^;]*; for such a network, use services.port=15009"
	const calls, failed = "shop/", ` port 80: no connection to the pod \([^)]* from shop/client\): `
	awaitOutputs(t, c.node,
		output{"explain shop/client inward.shop.svc:80", 2, "^" + cause},
		output{"explain shop/client " + podAddress(outward, 5432), 2, "^" + cause},
		output{"check", 2, "calls FAILED: " + calls + "inward" + failed + cause + ".* calls FAILED: " + calls + "outward" + failed + cause +
			".* calls warning: " + calls + "denied" + failed + "[^;]* NetworkPolicy shop/closed lack port 8080: unless this is intended, allow"},
	)
	wantNoCalls(t, inward)
	wantNoCalls(t, outward)

	c.Kubectl(t, "-n", shop, "delete", "networkpolicy", "closed")
	inPod(t, denied, "nft", "delete table inet firewall")
	inPod(t, inward, "nft", "delete table inet ttl_change")
	inPod(t, outward, "nft", "delete table inet ttl_change")
	awaitOutputs(t, c.node, output{"check", anyStatus, "calls warning: " + calls + "denied" + failed + "a test connection succeeds now"})
}

// setTTL changes the TTL of the packets that a pod receives (prerouting) or sends (postrouting), as a router could.
func setTTL(t *testing.T, p *node.Pod, hook string, ttl int) {
	t.Helper()
	inPod(t, p, "nft", fmt.Sprintf("table inet ttl_change { chain change { type filter hook %s priority -400; ip ttl set %d; }; }", hook, ttl))
}

// dialedPort starts a rule for the port that the network sees, which the pod has translated by the time of addFirewallRule.
const dialedPort = `iifname != "lo" meta l4proto tcp ct original proto-dst `

// addFirewallRule adds an nftables rule for the packets that arrive at a pod. The mesh's own rules run later.
func addFirewallRule(t *testing.T, p *node.Pod, rule string) {
	t.Helper()
	inPod(t, p, "nft", "table inet firewall { chain in { type filter hook input priority -200; "+rule+"; }; }")
}

// output is what a registrar command should exit with, and a pattern for what it prints. Runs of white space count as
// one space.
type output struct {
	command string
	status  int
	pattern string
}

// anyStatus matches every exit status.
const anyStatus = -1

// awaitOutputs repeats each command until it has its output. They run concurrently, because each may wait for a timeout.
func awaitOutputs(t *testing.T, n *node.Node, wants ...output) {
	t.Helper()
	problems := make([]string, len(wants))
	matched := make([]bool, len(wants))
	wait.Within(t, readyTimeout, func() string {
		var running sync.WaitGroup
		for i, want := range wants {
			if !matched[i] {
				running.Go(func() {
					problems[i] = describeOutput(t, n, want)
					matched[i] = problems[i] == ""
				})
			}
		}
		running.Wait()
		return strings.Join(problems, "")
	})
}

// describeOutput runs a command, and returns "" if it has the wanted output.
func describeOutput(t *testing.T, n *node.Node, want output) string {
	t.Helper()
	out, status := runInspected(t, n, want.command)
	if want.status != anyStatus && status != want.status || !regexp.MustCompile(want.pattern).MatchString(strings.Join(strings.Fields(out), " ")) {
		return fmt.Sprintf("want %+v, got the exit status %d:\n%s\n", want, status, out)
	}
	return ""
}

// readTrafficCounters returns the node's series about requests and connections that are not zero.
func readTrafficCounters(t *testing.T) string {
	t.Helper()
	response, err := http.Get("http://" + strings.TrimPrefix(nodetest.MetricsFlag, "--metrics-address=") + "/metrics")
	must(t, err)
	defer response.Body.Close()
	page, err := io.ReadAll(response.Body)
	must(t, err)
	return strings.Join(regexp.MustCompile(`(?m)^portolan_(requests|connections|failed|refused|access_refused|plaintext)_\w+\{.*\} [1-9].*$`).FindAllString(string(page), -1), "\n")
}
