package egress

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// ciliumNamespaceLabel is the label in which Cilium keeps a pod's namespace.
const ciliumNamespaceLabel = "k8s:io.kubernetes.pod.namespace"

// Policy is a NetworkPolicy or a CiliumNetworkPolicy.
type Policy struct {
	metav1.TypeMeta
	Metadata metav1.ObjectMeta `json:"metadata"`
	Spec     policySpec        `json:"spec"`
	comments []string
}

// policySpec has the fields of both kinds.
type policySpec struct {
	PodSelector       *metav1.LabelSelector     `json:"podSelector,omitempty"`
	PolicyTypes       []networkingv1.PolicyType `json:"policyTypes,omitempty"`
	EndpointSelector  *metav1.LabelSelector     `json:"endpointSelector,omitempty"`
	EnableDefaultDeny map[string]bool           `json:"enableDefaultDeny,omitempty"`
	Egress            []rule                    `json:"egress"`
}

// rule has the fields of both kinds. Cilium rejects a rule that has more than one kind of destination.
type rule struct {
	networkingv1.NetworkPolicyEgressRule
	ToEndpoints []metav1.LabelSelector `json:"toEndpoints,omitempty"`
	ToEntities  []string               `json:"toEntities,omitempty"`
	ToCIDR      []string               `json:"toCIDR,omitempty"`
	ToFQDNs     []ciliumName           `json:"toFQDNs,omitempty"`
	ToPorts     []ciliumPorts          `json:"toPorts,omitempty"`
}

type ciliumName struct {
	MatchName    string `json:"matchName,omitempty"`
	MatchPattern string `json:"matchPattern,omitempty"`
}

type ciliumPorts struct {
	Ports []ciliumPort            `json:"ports"`
	Rules map[string][]ciliumName `json:"rules,omitempty"`
}

type ciliumPort struct {
	Port     string          `json:"port"`
	Protocol corev1.Protocol `json:"protocol"`
}

// bundle holds the targets of one rule.
type bundle struct {
	kind   targetKind
	values []string
	// ports differ only in their protocol.
	ports []port
}

// listBundles groups the targets by kind and port, and joins TCP and UDP if they have the same destinations.
func (a *allowance) listBundles() (out []bundle) {
	type key struct {
		port
		kind targetKind
	}
	var order []key
	values := map[key][]string{}
	for _, t := range slices.SortedFunc(maps.Keys(a.targets), target.compare) {
		k := key{t.port, t.kind}
		if values[k] == nil {
			order = append(order, k)
		}
		values[k] = append(values[k], t.value)
	}
	index := map[key]int{}
	for _, k := range order {
		if i, ok := index[key{port{k.number, corev1.ProtocolTCP, k.isDNS}, k.kind}]; ok && slices.Equal(out[i].values, values[k]) {
			out[i].ports = append(out[i].ports, k.port)
			continue
		}
		index[k] = len(out)
		out = append(out, bundle{k.kind, values[k], []port{k.port}})
	}
	return out
}

// buildPolicies returns the policies of a group, in the order in which they must be applied.
func (a *allowance) buildPolicies(namespace string, g *group, isCilium bool) []Policy {
	p := Policy{Metadata: metav1.ObjectMeta{Namespace: namespace, Name: g.name}}
	p.comments = []string{g.listOwners() + " may call:", "- all pods of the cluster, and DNS"}
	for _, reason := range a.reasons {
		p.comments = append(p.comments, "- "+reason)
	}
	if isCilium {
		return a.completeCilium(p, g)
	}
	p.TypeMeta = metav1.TypeMeta{APIVersion: "networking.k8s.io/v1", Kind: "NetworkPolicy"}
	// With services.port=15009, only a rule for all pods keeps the rules that list ports from taking the pods out of the mesh.
	allPods := rule{To: []networkingv1.NetworkPolicyPeer{{NamespaceSelector: &metav1.LabelSelector{}}}}
	p.Spec = policySpec{PodSelector: &g.selector, PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeEgress}, Egress: []rule{allPods}}
	for _, b := range a.listBundles() {
		p.Spec.Egress = append(p.Spec.Egress, b.buildStandardRule())
	}
	return []Policy{p}
}

func (b bundle) buildStandardRule() (r rule) {
	for _, p := range b.ports {
		r.Ports = append(r.Ports, networkingv1.NetworkPolicyPort{Port: new(intstr.FromInt32(int32(p.number))), Protocol: &p.protocol})
	}
	for _, cidr := range b.values {
		if b.kind == toAddress {
			r.To = append(r.To, networkingv1.NetworkPolicyPeer{IPBlock: &networkingv1.IPBlock{CIDR: cidr}})
		}
	}
	return r
}

// completeCilium also returns a policy for the hosts' current addresses. Cilium learns an address only from a lookup that it sees,
// so it would otherwise drop open connections, and the calls of a pod that has cached an address.
func (a *allowance) completeCilium(p Policy, g *group) []Policy {
	p.TypeMeta = metav1.TypeMeta{APIVersion: "cilium.io/v2", Kind: "CiliumNetworkPolicy"}
	p.Spec.EndpointSelector = &g.selector
	resolved := p
	resolved.Metadata.Name += ".resolved"
	resolved.Spec.EnableDefaultDeny = map[string]bool{"egress": false}
	resolved.comments = []string{"The addresses that " + g.caller + " has already looked up. Delete this policy after its pods have restarted."}
	anyNamespace := metav1.LabelSelectorRequirement{Key: ciliumNamespaceLabel, Operator: metav1.LabelSelectorOpExists}
	p.Spec.Egress = []rule{
		{ToEndpoints: []metav1.LabelSelector{{MatchExpressions: []metav1.LabelSelectorRequirement{anyNamespace}}}},
		{ToEntities: []string{"ingress", "unmanaged"}},
	}
	bundles := a.listBundles()
	// Without hostnames, lookups need not depend on Cilium's agent.
	hasHosts := slices.ContainsFunc(bundles, func(b bundle) bool { return b.kind == toHost })
	for _, b := range bundles {
		if b.kind == toResolved {
			resolved.Spec.Egress = append(resolved.Spec.Egress, b.buildCiliumRule(false))
		} else if hasHosts || b.kind != toNamespace {
			p.Spec.Egress = append(p.Spec.Egress, b.buildCiliumRule(hasHosts))
		}
	}
	if !hasHosts {
		return []Policy{p}
	}
	return []Policy{resolved, p}
}

func (b bundle) buildCiliumRule(watchLookups bool) rule {
	r := rule{ToPorts: make([]ciliumPorts, 1)}
	for _, p := range b.ports {
		r.ToPorts[0].Ports = append(r.ToPorts[0].Ports, ciliumPort{strconv.Itoa(int(p.number)), p.protocol})
	}
	if watchLookups && b.ports[0].isDNS { // all names, because a refused search domain ends the lookup in musl
		r.ToPorts[0].Rules = map[string][]ciliumName{"dns": {{MatchPattern: "*"}}}
	}
	for _, value := range b.values {
		switch b.kind {
		case toAddress, toResolved:
			r.ToCIDR = append(r.ToCIDR, value)
		case toAnywhere:
			r.ToEntities = append(r.ToEntities, "all")
		case toEntity:
			r.ToEntities = append(r.ToEntities, value)
		case toHost:
			r.ToFQDNs = append(r.ToFQDNs, ciliumName{MatchName: value})
		case toNamespace:
			r.ToEndpoints = append(r.ToEndpoints, metav1.LabelSelector{MatchLabels: map[string]string{ciliumNamespaceLabel: value}})
		}
	}
	return r
}

// PrintYAML writes one document for each policy, with a comment on what it allows.
func (p Proposal) PrintYAML(w io.Writer) error {
	for _, policy := range p.Policies {
		raw, err := yaml.Marshal(policy)
		if err != nil {
			return err
		}
		header := []string{"---"}
		for _, comment := range policy.comments {
			header = append(header, "# "+text.SanitizeLine(comment))
		}
		if _, err := fmt.Fprintf(w, "%s\n%s", strings.Join(header, "\n"), raw); err != nil {
			return err
		}
	}
	return nil
}

// PrintJSON writes the policies as a List.
func (p Proposal) PrintJSON(w io.Writer) error {
	return status.PrintJSON(w, struct {
		metav1.TypeMeta
		Items []Policy `json:"items"`
	}{metav1.TypeMeta{APIVersion: "v1", Kind: "List"}, append([]Policy{}, p.Policies...)})
}
