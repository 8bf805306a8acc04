package source

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/portolan-mesh/portolan/api/port"
)

// policy is what the mesh needs to know about a NetworkPolicy.
type policy struct {
	name            string
	selector        labels.Selector
	ingress, egress ruleSet
}

func (p policy) selects(podLabels map[string]string) bool {
	return p.selector.Matches(labels.Set(podLabels))
}

// ruleSet holds the rules for one direction, of one policy or of all the policies that select a pod.
type ruleSet struct {
	// isolates is false if no policy applies to the direction. Otherwise first is the name of the first policy.
	isolates bool
	first    string
	rules    []policyRule
}

// policyRule is one rule of a NetworkPolicy.
type policyRule struct {
	// name is for messages, for example "ingress rule 1 of NetworkPolicy db".
	name string
	// peers are the results of formatPeer, or anyPeer if the rule lists none.
	peers []string
	// allPorts is true if the rule allows every TCP port. lists15009 is true if it names that port, and allows15009 also
	// if a range includes it.
	allPorts, lists15009, allows15009 bool
	// listsOthers is true if the rule allows other TCP ports, whose connections the mesh would send to port 15009.
	listsOthers bool
	// blocks are the peers that are address ranges.
	blocks []ipBlock
	ports  []networkingv1.NetworkPolicyPort
}

// The peers that include others.
const (
	anyPeer = "any"
	// allPods and localPods are the pods of all namespaces, and of the policy's namespace.
	allPods   = "namespaces() pods()"
	localPods = "pods()"
)

// readPolicy converts an API object. Kubernetes ignores the rules of a direction that is not in policyTypes, which the API
// server always fills in.
func readPolicy(o *networkingv1.NetworkPolicy) policy {
	selector, err := metav1.LabelSelectorAsSelector(&o.Spec.PodSelector)
	if err != nil {
		selector = labels.Everything() // it is unknown which pods would break
	}
	p := policy{name: o.Name, selector: selector}
	name := func(direction string, i int) string {
		return fmt.Sprintf("%s rule %d of NetworkPolicy %s", direction, i+1, o.Name)
	}
	if slices.Contains(o.Spec.PolicyTypes, networkingv1.PolicyTypeIngress) {
		p.ingress = ruleSet{isolates: true, first: o.Name}
		for i, r := range o.Spec.Ingress {
			p.ingress.rules = append(p.ingress.rules, readRule(name("ingress", i), r.From, r.Ports))
		}
	}
	if slices.Contains(o.Spec.PolicyTypes, networkingv1.PolicyTypeEgress) {
		// DNS is exempt, because nearly every egress policy has such a rule and the cluster's DNS is outside the mesh.
		const dns = 53
		p.egress = ruleSet{isolates: true, first: o.Name}
		for i, r := range o.Spec.Egress {
			p.egress.rules = append(p.egress.rules, readRule(name("egress", i), r.To, r.Ports, dns))
		}
	}
	return p
}

// readRule converts a rule. The exempt ports do not count for listsOthers.
func readRule(name string, peers []networkingv1.NetworkPolicyPeer, ports []networkingv1.NetworkPolicyPort, exempt ...int32) policyRule {
	r := policyRule{name: name, ports: ports, allPorts: len(ports) == 0, allows15009: allowsPort(ports, port.ServicesInbound)}
	for _, peer := range peers {
		r.peers = append(r.peers, formatPeer(peer))
		if peer.IPBlock != nil {
			r.blocks = append(r.blocks, readBlock(peer.IPBlock))
		}
	}
	if len(peers) == 0 {
		r.peers = []string{anyPeer}
	}
	for _, p := range ports {
		is := func(n int32) bool { return *p.Port == intstr.FromInt32(n) && (p.EndPort == nil || *p.EndPort == n) }
		switch {
		case p.Protocol != nil && *p.Protocol != corev1.ProtocolTCP:
		case p.Port == nil:
			r.allPorts = true
		case is(port.ServicesInbound):
			r.lists15009 = true
		case !slices.ContainsFunc(exempt, is):
			r.listsOthers = true
		}
	}
	return r
}

// formatPeer returns the same text for peers that have the same selectors.
func formatPeer(peer networkingv1.NetworkPolicyPeer) string {
	if peer.IPBlock != nil {
		return fmt.Sprint("range(", peer.IPBlock.CIDR, peer.IPBlock.Except, ")")
	}
	format := func(s *metav1.LabelSelector) string {
		if s == nil {
			return ""
		}
		selector, err := metav1.LabelSelectorAsSelector(s)
		if err != nil {
			return s.String()
		}
		return selector.String()
	}
	pods := "pods(" + format(peer.PodSelector) + ")"
	if peer.NamespaceSelector == nil {
		return pods
	}
	return "namespaces(" + format(peer.NamespaceSelector) + ") " + pods
}

// selectRules returns the rules that apply to a pod. Policies are additive, so it does not matter which policy has a rule.
func selectRules(all []policy, podLabels map[string]string) (ingress, egress ruleSet) {
	for _, p := range all {
		if p.selects(podLabels) {
			ingress.add(p.ingress)
			egress.add(p.egress)
		}
	}
	return ingress, egress
}

func (s *ruleSet) add(other ruleSet) {
	if !s.isolates {
		s.isolates, s.first = other.isolates, other.first
	}
	s.rules = append(s.rules, other.rules...)
}

// findIsolating returns the name of the first policy, unless a rule allows all TCP connections.
func (s *ruleSet) findIsolating() string {
	if slices.ContainsFunc(s.rules, func(r policyRule) bool { return r.allPorts && r.peers[0] == anyPeer }) {
		return ""
	}
	return s.first
}

// findBlocking returns the name of the first rule whose connections would fail if they went to port 15009. A range that
// contains that port does not count as allowing it. It leads to all ports of a pod, so the policy's author must name it.
func (s *ruleSet) findBlocking() string {
	return s.findUncovered(func(r policyRule) bool { return r.listsOthers }, func(r policyRule) bool { return r.allPorts || r.lists15009 })
}

// findOpening returns the name of the first rule that allows port 15009 for a peer that may not use all ports.
func (s *ruleSet) findOpening() string {
	return s.findUncovered(func(r policyRule) bool { return r.allows15009 }, func(r policyRule) bool { return r.allPorts })
}

// findUncovered returns the name of the first selected rule with a peer that no covering rule is known to include. Only
// pods use port 15009, so a rule for all pods includes every peer.
func (s *ruleSet) findUncovered(isSelected, covers func(policyRule) bool) string {
	covered := map[string]bool{}
	for _, r := range s.rules {
		for _, peer := range r.peers {
			covered[peer] = covered[peer] || covers(r)
		}
	}
	isUncovered := func(peer string) bool {
		namespaces, _, isRemote := strings.Cut(peer, ") pods(")
		switch {
		case covered[peer] || covered[anyPeer] || covered[allPods]:
			return false
		case isRemote:
			return !covered[namespaces+") "+localPods]
		}
		return !strings.HasPrefix(peer, "pods(") || !covered[localPods]
	}
	for _, r := range s.rules {
		if isSelected(r) && slices.ContainsFunc(r.peers, isUncovered) {
			return r.name
		}
	}
	return ""
}
