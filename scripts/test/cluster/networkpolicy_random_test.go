package cluster

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

var policySeed = flag.Uint64("kubetest.seed", 0, "seed of TestNetworkPolicyRandom; the default is 1 with -short, and random otherwise")

// Under random policies, the same calls get a response with and without the label, and with the label they all use mutual
// TLS. The network's own behavior is the reference, so the test needs no model of policies.
func TestNetworkPolicyRandom(t *testing.T) {
	t.Parallel()
	seed, rounds := *policySeed, 30
	if testing.Short() {
		seed, rounds = max(seed, 1), 2
	} else if seed == 0 {
		seed = rand.Uint64()
	}
	t.Logf("seed %d: repeat it with make e2e-policies SEED=%[1]d", seed)
	twins := startTwins(t)
	twins.awaitReachable(t)
	// A round counts only if its policies block some calls and allow others.
	for round, counted := 1, 0; counted < rounds; round++ {
		if round > 4*rounds {
			t.Fatalf("only %d of %d rounds had both allowed and blocked calls", counted, round-1)
		}
		twins.replacePolicies(t, seed, round)
		m := twins.wantSameMatrix(t)
		t.Logf("round %d: %d calls allowed, %d blocked", round, m.count(plaintext), m.count(blocked))
		if m.count(plaintext) > 0 && m.count(blocked) > 0 {
			counted++
		}
	}
}

// twin is a group of peers in two namespaces, which have the labels team=red and team=blue.
type twin struct {
	name  string
	peers []peer
}

func listTeams() []string { return []string{"red", "blue"} }

// twinScenario has two equal groups of peers, of which only one uses the mesh.
type twinScenario struct {
	*cluster
	unlabeled, labeled twin
	packets            *nodeTap
	// canaries has a pod outside the mesh on each node, which shows when the node has applied the policies.
	canaries []corev1.Pod
}

const canaryNamespace = "canaries"

func startTwins(t *testing.T) *twinScenario {
	t.Helper()
	s := &twinScenario{unlabeled: twin{name: "unlabeled"}, labeled: twin{name: "labeled"}}
	s.cluster = newPolicyScenario(t, canaryNamespace, "unlabeled-red", "unlabeled-blue", "labeled-red", "labeled-blue")
	s.packets = s.startNodeTap(t)
	canary := renderContainer("http:8080 http:8081", "")
	s.apply(t, canaryNamespace, renderPod("canary-1", "canary", "node1", canary)+renderPod("canary-2", "canary", "node2", canary))
	for _, team := range listTeams() {
		s.setServicesLabel(t, s.labeled.name+"-"+team, mutualTLS)
		s.kubectl(t, "label", "namespace", s.unlabeled.name+"-"+team, s.labeled.name+"-"+team, "team="+team)
		for _, name := range []string{s.unlabeled.name, s.labeled.name} {
			s.apply(t, name+"-"+team, renderPeer(team+"-1", "node1")+renderPeer(team+"-2", "node2"))
		}
	}
	for _, w := range []*twin{&s.unlabeled, &s.labeled} {
		for _, team := range listTeams() {
			w.peers = append(w.peers, s.awaitPeers(t, w.name+"-"+team, nodes)...)
		}
	}
	s.canaries = s.awaitPods(t, canaryNamespace, "", nodes)
	return s
}

// replacePolicies gives both twins the policies of a round, and waits until the nodes enforce them.
func (s *twinScenario) replacePolicies(t *testing.T, seed uint64, round int) {
	t.Helper()
	for _, w := range []twin{s.unlabeled, s.labeled} {
		generator := policyGenerator{rand.New(rand.NewPCG(seed, uint64(round))), w.peers}
		for _, team := range listTeams() {
			namespace, policies := w.name+"-"+team, generator.drawPolicies(team)
			s.deletePolicies(t, namespace)
			s.createPolicies(t, namespace, policies)
			if w.name == s.labeled.name {
				t.Logf("round %d in %s:%s", round, namespace, policies)
			}
		}
	}
	// A node receives policies in order, so it has the others once it enforces this one.
	opened, closed := 8080+round%2, 8081-round%2
	s.deletePolicies(t, canaryNamespace)
	s.createPolicies(t, canaryNamespace, renderAppPolicy("canary", fmt.Sprintf("ingress: [{ports: [{port: %d}]}]", opened)))
	for i := range s.canaries {
		canary := &s.canaries[i]
		wait.Until(t, "the policies on "+canary.Spec.NodeName, func() bool {
			return acceptsConnection(canary, opened) && !acceptsConnection(canary, closed)
		})
	}
}

// awaitReachable waits until the new pods and Services of both twins respond to all calls, before there is any policy.
func (s *twinScenario) awaitReachable(t *testing.T) {
	t.Helper()
	for over, peers := range map[transport][]peer{plaintext: s.unlabeled.peers, mutualTLS: s.labeled.peers} {
		wait.For(t, func() string {
			return s.probeMatrix(t, s.packets, peers, expectNone, blockedTimeout).describeDifferences(func(cell) bool { return true }, over)
		})
	}
}

func expectNone(cell) bool { return false }

// wantSameMatrix checks that the same calls get a response in both twins after policyDelay, each with its own transport. It
// returns the unlabeled twin's matrix.
func (s *twinScenario) wantSameMatrix(t *testing.T) (reference matrix) {
	t.Helper()
	// The network already enforces the policies, so the calls without the mesh can use the delay as their timeout.
	delay := time.After(policyDelay)
	reference = s.probeMatrix(t, s.packets, s.unlabeled.peers, expectNone, policyDelay)
	allowed := func(c cell) bool { return reference[c] != blocked }
	if problem := reference.describeDifferences(allowed, plaintext); problem != "" {
		t.Fatal("without the label, ", problem)
	}
	<-delay
	s.wantMatrix(t, s.packets, s.labeled.peers, allowed, mutualTLS)
	return reference
}

// policyGenerator draws policies for the peers of a twin. With the same random numbers, the policies of both twins differ
// only in the addresses of their ipBlocks.
type policyGenerator struct {
	random *rand.Rand
	peers  []peer
}

func (g policyGenerator) pick(choices ...string) string { return choices[g.random.IntN(len(choices))] }

// drawList returns a YAML list with this range of items.
func (g policyGenerator) drawList(least, most int, draw func() string) string {
	items := make([]string, least+g.random.IntN(most-least+1))
	for i := range items {
		items[i] = draw()
	}
	return "[" + strings.Join(items, ", ") + "]"
}

// drawPolicies returns one to three policies for a team's namespace. They may select the same pod, and then add up.
func (g policyGenerator) drawPolicies(team string) string {
	var all strings.Builder
	for i := range 1 + g.random.IntN(3) {
		ingress := "ingress: " + g.drawList(0, 3, func() string { return g.drawRule("from") })
		egress := "egress: " + g.drawList(0, 3, func() string { return g.drawRule("to") })
		onlyIngress := "policyTypes: [Ingress], " + ingress
		rules := g.pick(onlyIngress, onlyIngress, "policyTypes: [Egress], "+egress, "policyTypes: [Ingress, Egress], "+ingress+", "+egress)
		all.WriteString(renderPolicy(fmt.Sprint("random-", i), "podSelector: "+g.drawPodSelector(team)+", "+rules))
	}
	return all.String()
}

// drawRule returns a rule. An empty list of peers or ports allows all of them.
func (g policyGenerator) drawRule(peersField string) string {
	return fmt.Sprintf("{%s: %s, ports: %s}", peersField, g.drawList(0, 2, g.drawPeer), g.drawList(0, 2, g.drawPort))
}

func (g policyGenerator) drawPodSelector(team string) string {
	app := team + g.pick("-1", "-2")
	return g.pick("{}", "{matchLabels: {app: "+app+"}}", "{matchExpressions: [{key: app, operator: NotIn, values: ["+app+"]}]}")
}

func (g policyGenerator) drawPeer() string {
	team := g.pick(listTeams()...)
	pods, namespaces := "podSelector: "+g.drawPodSelector(team), "namespaceSelector: {matchLabels: {team: "+team+"}}"
	address := netip.MustParseAddr(g.peers[g.random.IntN(len(g.peers))].Status.PodIP)
	pod, node := netip.PrefixFrom(address, 32), netip.PrefixFrom(address, 24).Masked()
	return "{" + g.pick(pods, namespaces, namespaces+", "+pods,
		fmt.Sprintf("ipBlock: {cidr: %s}", pod), fmt.Sprintf("ipBlock: {cidr: %s, except: [%s]}", node, pod)) + "}"
}

// drawPort returns a port. Some choices allow no call: a Service's port, UDP, and a range with the mesh's own ports.
func (g policyGenerator) drawPort() string {
	ports := listPeerPorts()
	p := ports[g.random.IntN(len(ports))]
	number, name := fmt.Sprint(p.number), p.name
	return "{port: " + g.pick(number, number, name, name, fmt.Sprintf("%d, endPort: %d", p.number-10, p.number+1500),
		g.pick(fmt.Sprint(p.service), number+", protocol: UDP", "10000, endPort: 20000")) + "}"
}
