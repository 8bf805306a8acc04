package cluster

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// policyDelay is how long docs/reference/network-policies.md gives a new deny.
	policyDelay = 30 * time.Second
	// networkDelay is how long the lab's networks may take to apply a policy that a test cannot observe.
	networkDelay = 10 * time.Second
	// blockedTimeout is how long a denied call waits after the allowed calls have finished, because a network may drop its
	// packets silently.
	blockedTimeout = 2 * time.Second
	// blocked is the transport of a call to which the application did not respond.
	blocked transport = "blocked"
	// unexplained is the transport of a call that got a response, but crossed the network neither in plaintext nor in a
	// TLS connection to the application's port.
	unexplained transport = "neither plaintext nor TLS on the target port"
)

// newPolicyScenario is newScenario for a test that needs a network that enforces NetworkPolicies.
func newPolicyScenario(t *testing.T, namespaces ...string) *cluster {
	t.Helper()
	c := newCluster(t)
	if c.hasBridgeNetwork(t) {
		t.Fatal("the lab's network ignores NetworkPolicies: run make e2e-policies, or set LAB_NETWORK to flannel or ptp")
	}
	for _, namespace := range namespaces {
		c.createNamespace(t, namespace)
	}
	// The cleanups above wait for one namespace after the other. This one stops all pods concurrently before them.
	t.Cleanup(func() {
		for _, namespace := range namespaces {
			err := c.client.CoreV1().Pods(namespace).DeleteCollection(context.WithoutCancel(t.Context()), metav1.DeleteOptions{}, metav1.ListOptions{})
			if err != nil {
				t.Errorf("delete the pods of %s: %v", namespace, err)
			}
		}
	})
	c.dumpOnFailure(t)
	return c
}

// renderPolicy returns a NetworkPolicy. spec is in YAML's flow style, without braces.
func renderPolicy(name, spec string) string {
	return fmt.Sprintf("\napiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {name: %s}\nspec: {%s}\n---\n", name, spec)
}

// renderAppPolicy returns a NetworkPolicy for the pods with the label app=app, and with that name.
func renderAppPolicy(app, rules string) string {
	return renderPolicy(app, fmt.Sprintf("podSelector: {matchLabels: {app: %s}}, %s", app, rules))
}

// createPolicies creates the NetworkPolicies of renderPolicy. It takes much less CPU time than kubectl.
func (c *cluster) createPolicies(t *testing.T, namespace, manifests string) {
	t.Helper()
	for manifest := range strings.SplitSeq(strings.TrimSuffix(manifests, "---\n"), "---\n") {
		var policy networkingv1.NetworkPolicy
		if err := yaml.UnmarshalStrict([]byte(manifest), &policy); err != nil {
			t.Fatalf("%v: %s", err, manifest)
		}
		if _, err := c.client.NetworkingV1().NetworkPolicies(namespace).Create(t.Context(), &policy, metav1.CreateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
}

// deletePolicies deletes all NetworkPolicies of a namespace.
func (c *cluster) deletePolicies(t *testing.T, namespace string) {
	t.Helper()
	if err := c.client.NetworkingV1().NetworkPolicies(namespace).DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
		t.Fatal(err)
	}
}

// acceptsConnection reports whether a connection from outside the nodes to a pod's port is established.
func acceptsConnection(pod *corev1.Pod, port int) bool {
	conn, err := net.DialTimeout("tcp", net.JoinHostPort(pod.Status.PodIP, strconv.Itoa(port)), 500*time.Millisecond)
	if err == nil {
		_ = conn.Close()
	}
	return err == nil
}

// awaitEnforced waits until the network blocks a pod's port. A node receives policies in order, so the pod's node then enforces
// the earlier policies too. The network's own delay must not count against policyDelay.
func awaitEnforced(t *testing.T, pod *corev1.Pod, port int) {
	t.Helper()
	wait.Until(t, fmt.Sprintf("the network blocks %s:%d", pod.Name, port), func() bool { return !acceptsConnection(pod, port) })
}

// peerPort is a port of every peer. Its Service port has another number, because policies apply to the target port.
type peerPort struct {
	scheme, name    string
	number, service uint16
}

func listPeerPorts() []peerPort {
	return []peerPort{{"tcp", "lines", 7000, 70}, {"http", "web", 8080, 80}, {"http", "admin", 9090, 90}}
}

// renderPeer returns a pod that serves listPeerPorts, and a Service with the same name that leads only to this pod.
func renderPeer(name, node string) string {
	var servers, containerPorts, servicePorts []string
	for _, p := range listPeerPorts() {
		servers = append(servers, fmt.Sprintf("%s:%d", p.scheme, p.number))
		containerPorts = append(containerPorts, fmt.Sprintf("{name: %s, containerPort: %d}", p.name, p.number))
		servicePorts = append(servicePorts, fmt.Sprintf("{name: %s-%s, port: %d, targetPort: %d}", p.scheme, p.name, p.service, p.number))
	}
	return renderPod(name, name, node, renderContainer(strings.Join(servers, " "), "ports: ["+strings.Join(containerPorts, ", ")+"]")) +
		renderService(name, name, "ports: ["+strings.Join(servicePorts, ", ")+"]")
}

// peer is a running pod of renderPeer.
type peer struct {
	*corev1.Pod
	clusterIP string
}

// awaitPeers waits until the namespace has this many pods, and returns them by name.
func (c *cluster) awaitPeers(t *testing.T, namespace string, want int) []peer {
	t.Helper()
	pods := c.awaitPods(t, namespace, "", want)
	peers := make([]peer, len(pods))
	for i := range pods {
		service, err := c.client.CoreV1().Services(namespace).Get(t.Context(), pods[i].Name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		peers[i] = peer{&pods[i], service.Spec.ClusterIP}
	}
	return peers
}

// cell is a call from one peer to another.
type cell struct {
	from, to  string
	port      uint16
	byService bool
}

func (c cell) String() string {
	address := "pod IP"
	if c.byService {
		address = "Service"
	}
	return fmt.Sprintf("%s to %s:%d by %s", c.from, c.to, c.port, address)
}

// matrix holds the results of calls.
type matrix map[cell]transport

// count returns the number of calls with this result.
func (m matrix) count(result transport) (n int) {
	for _, got := range m {
		if got == result {
			n++
		}
	}
	return n
}

// describeDifferences returns "" if the allowed calls have this transport, and all others are blocked. Otherwise it
// returns a message.
func (m matrix) describeDifferences(allowed func(cell) bool, over transport) string {
	var wrong []string
	for call, got := range m {
		want := blocked
		if allowed(call) {
			want = over
		}
		if got != want {
			wrong = append(wrong, fmt.Sprintf("%s: %s, want %s", call, got, want))
		}
	}
	if len(wrong) == 0 {
		return ""
	}
	slices.Sort(wrong)
	return fmt.Sprintf("%d of %d calls differ:\n%s", len(wrong), len(m), strings.Join(wrong[:min(len(wrong), 30)], "\n"))
}

// probeMatrix makes each peer call every port of the other peers once, by Service and by pod IP. All calls are concurrent. The
// timeout starts when a peer's expected calls have finished, so a slow machine cannot make them count as blocked.
func (c *cluster) probeMatrix(t *testing.T, packets *nodeTap, peers []peer, isExpected func(cell) bool, timeout time.Duration) matrix {
	t.Helper()
	all := matrix{}
	var callers sync.WaitGroup
	var mu sync.Mutex
	var failure error
	for _, from := range peers {
		callers.Go(func() {
			row, err := c.probeRow(t, packets, from, listProbes(from, peers), expectation{isExpected, timeout})
			mu.Lock()
			defer mu.Unlock()
			maps.Copy(all, row)
			failure = errors.Join(failure, err)
		})
	}
	callers.Wait()
	if failure != nil {
		t.Fatal(failure)
	}
	return all
}

// wantMatrix checks, in a single attempt, that the allowed calls have this transport and that all others are blocked.
func (c *cluster) wantMatrix(t *testing.T, packets *nodeTap, peers []peer, allowed func(cell) bool, over transport) {
	t.Helper()
	if problem := c.probeMatrix(t, packets, peers, allowed, blockedTimeout).describeDifferences(allowed, over); problem != "" {
		t.Fatalf("in %s, %s", peers[0].Namespace, problem)
	}
}

// probe is one attempt of a call.
type probe struct {
	cell
	server peer
	// token is a unique part of the payload.
	token string
	url   string
}

// listProbes returns the calls from one peer to the others.
func listProbes(from peer, peers []peer) (all []probe) {
	for _, to := range peers {
		if to.Name == from.Name {
			continue
		}
		for _, p := range listPeerPorts() {
			for byService, address := range map[bool]string{
				true: fmt.Sprintf("%s:%d", to.clusterIP, p.service), false: fmt.Sprintf("%s:%d", to.Status.PodIP, p.number),
			} {
				token := rand.Text()[:tokenLength]
				all = append(all, probe{cell{from.Name, to.Name, p.number, byService}, to, token, p.scheme + "://" + address + tokenPrefix + token})
			}
		}
	}
	return all
}

// expectation says which calls should get a response, and how much longer to wait for the others.
type expectation struct {
	includes func(cell) bool
	timeout  time.Duration
}

// probeRow makes one peer call the others.
func (c *cluster) probeRow(t *testing.T, packets *nodeTap, from peer, probes []probe, want expectation) (matrix, error) {
	t.Helper()
	expected := slices.DeleteFunc(slices.Clone(probes), func(p probe) bool { return !want.includes(p.cell) })
	probes = slices.Concat(expected, slices.DeleteFunc(probes, func(p probe) bool { return want.includes(p.cell) }))
	args := []string{"reach", fmt.Sprint("-expect=", len(expected)), "-timeout=" + want.timeout.String()}
	for _, p := range probes {
		args = append(args, p.url)
	}
	var servers []answer.Reach
	if err := c.tryPodserver(t.Context(), from.Pod, &servers, args...); err != nil {
		return nil, err
	}
	packets.readQueued()
	row := matrix{}
	for i, p := range probes {
		switch server := servers[i]; {
		case !hasResponded(server):
			if row[p.cell] = blocked; want.includes(p.cell) {
				t.Logf("%s: %s", p.cell, server.Error)
			}
		case server.Pod != p.to || server.Port != p.port:
			return nil, fmt.Errorf("%s: got a response from %s", p.cell, server)
		default:
			row[p.cell] = packets.findTransport(p.token, flow{from.Status.PodIP, p.server.Status.PodIP, p.port})
		}
	}
	return row, nil
}
