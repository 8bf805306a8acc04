package source

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// FetchPod reads any node's pod from the API server. ok is false if the pod does not exist.
func (s *Source) FetchPod(ctx context.Context, ref model.PodRef) (pod *corev1.Pod, ok bool, err error) {
	// The registrar may list pods, but not get them.
	list, err := s.cfg.Client.CoreV1().Pods(ref.Namespace).List(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("metadata.name", ref.Name).String()})
	if err != nil || len(list.Items) == 0 {
		return nil, false, err
	}
	return &list.Items[0], true, nil
}

// LookupNetwork returns the state of two pods on any nodes, and the effect of their NetworkPolicies on a connection to a
// TCP port. from is zero for a connection from a node. It asks the API server, because the watches have neither other
// nodes' pods nor the policies' peers.
func (s *Source) LookupNetwork(ctx context.Context, from, to model.PodRef, number uint16) (model.PodNetwork, error) {
	c := podConnection{port: number}
	var err error
	if c.server, err = s.fetchEnd(ctx, to); err == nil && from.Name != "" {
		c.client, err = s.fetchEnd(ctx, from)
	}
	if err != nil {
		return model.PodNetwork{}, err
	}
	if c.server.pod == nil || from.Name != "" && c.client.pod == nil {
		return model.PodNetwork{Gone: true}, nil
	}
	if from.Name != "" && len(c.server.policies)+len(c.client.policies) > 0 {
		if c.server.namespaceLabels, err = s.fetchNamespaceLabels(ctx, to.Namespace); err != nil {
			return model.PodNetwork{}, err
		}
		if c.client.namespaceLabels = c.server.namespaceLabels; from.Namespace != to.Namespace {
			c.client.namespaceLabels, err = s.fetchNamespaceLabels(ctx, from.Namespace)
		}
	}
	n := c.evaluatePolicies()
	s.mu.Lock()
	defer s.mu.Unlock()
	n.Plugins = s.policies.listPlugins(to.Namespace, from.Namespace)
	return n, err
}

// podConnection is a TCP connection to a pod.
type podConnection struct {
	client, server connectionEnd
	port           uint16
}

// connectionEnd is a running pod with the policies that select it. It is zero for a node.
type connectionEnd struct {
	pod             *corev1.Pod
	namespaceLabels map[string]string
	policies        []networkingv1.NetworkPolicy
}

// fetchEnd returns the zero value if the pod is terminating or does not exist. It does not read the namespace's labels.
func (s *Source) fetchEnd(ctx context.Context, ref model.PodRef) (connectionEnd, error) {
	pod, ok, err := s.FetchPod(ctx, ref)
	if err != nil {
		return connectionEnd{}, fmt.Errorf("read pod %s/%s: %w", ref.Namespace, ref.Name, err)
	}
	if !ok || endingOf(pod) != model.Living {
		return connectionEnd{}, nil
	}
	policies, err := s.cfg.Client.NetworkingV1().NetworkPolicies(ref.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return connectionEnd{}, fmt.Errorf("list the NetworkPolicies of namespace %s: %w", ref.Namespace, err)
	}
	return newConnectionEnd(pod, policies.Items), nil
}

func newConnectionEnd(pod *corev1.Pod, policies []networkingv1.NetworkPolicy) connectionEnd {
	return connectionEnd{pod: pod, policies: slices.DeleteFunc(policies, func(o networkingv1.NetworkPolicy) bool { return !readPolicy(&o).selects(pod.Labels) })}
}

func (s *Source) fetchNamespaceLabels(ctx context.Context, name string) (map[string]string, error) {
	list, err := s.cfg.Client.CoreV1().Namespaces().List(ctx, metav1.ListOptions{FieldSelector: fields.OneTermEqualSelector("metadata.name", name).String()})
	if err != nil {
		return nil, fmt.Errorf("read namespace %s: %w", name, err)
	}
	if len(list.Items) == 0 {
		return nil, fmt.Errorf("namespace %s does not exist", name)
	}
	return list.Items[0].Labels, nil
}

func (c podConnection) evaluatePolicies() model.PodNetwork {
	ready, _ := readyConditionOf(c.server.pod)
	return model.PodNetwork{
		Ready:   ready,
		Ingress: c.findEffect(c.server.policies, networkingv1.PolicyTypeIngress, c.client),
		Egress:  c.findEffect(c.client.policies, networkingv1.PolicyTypeEgress, c.server),
	}
}

// findEffect evaluates the policies that select one end. Policies add up, so one rule that allows the port for the other
// end clears the others.
func (c podConnection) findEffect(policies []networkingv1.NetworkPolicy, direction networkingv1.PolicyType, other connectionEnd) model.PolicyEffect {
	var e model.PolicyEffect
	for _, p := range policies {
		if !slices.Contains(p.Spec.PolicyTypes, direction) {
			continue
		}
		switch peers := c.listAllowedPeers(p.Spec, direction); {
		case len(peers) == 0:
			e.Lacking = append(e.Lacking, p.Namespace+"/"+p.Name)
		case slices.ContainsFunc(peers, func(list []networkingv1.NetworkPolicyPeer) bool { return other.isAmong(list, p.Namespace) }):
			return model.PolicyEffect{}
		default:
			e.Limiting = append(e.Limiting, p.Namespace+"/"+p.Name)
		}
	}
	return e
}

// isAmong reports whether the peers of a rule in a namespace are known to include this end. An ipBlock never counts, because
// network plugins differ in whether it matches pods, and in the source address of a node.
func (e connectionEnd) isAmong(peers []networkingv1.NetworkPolicyPeer, namespace string) bool {
	matches := func(s *metav1.LabelSelector, set map[string]string) bool {
		selector, err := metav1.LabelSelectorAsSelector(s)
		return err == nil && selector.Matches(labels.Set(set))
	}
	return len(peers) == 0 || e.pod != nil && slices.ContainsFunc(peers, func(p networkingv1.NetworkPolicyPeer) bool {
		switch {
		case p.IPBlock != nil || p.PodSelector != nil && !matches(p.PodSelector, e.pod.Labels):
			return false
		case p.NamespaceSelector == nil:
			return e.pod.Namespace == namespace
		}
		return matches(p.NamespaceSelector, e.namespaceLabels)
	})
}

// listAllowedPeers returns the peers of each rule that allows the port. An empty list stands for all peers.
func (c podConnection) listAllowedPeers(spec networkingv1.NetworkPolicySpec, direction networkingv1.PolicyType) [][]networkingv1.NetworkPolicyPeer {
	names := listPortNames(c.server.pod, c.port) // in both directions, a name refers to a port of the server
	var out [][]networkingv1.NetworkPolicyPeer
	for _, rule := range spec.Ingress {
		if direction == networkingv1.PolicyTypeIngress && allowsPort(rule.Ports, c.port, names...) {
			out = append(out, rule.From)
		}
	}
	for _, rule := range spec.Egress {
		if direction == networkingv1.PolicyTypeEgress && allowsPort(rule.Ports, c.port, names...) {
			out = append(out, rule.To)
		}
	}
	return out
}

// listPortNames returns the names that a pod's containers give to a TCP port.
func listPortNames(pod *corev1.Pod, number uint16) (names []string) {
	for _, container := range slices.Concat(pod.Spec.Containers, pod.Spec.InitContainers) {
		for _, p := range container.Ports {
			if p.ContainerPort == int32(number) && cmp.Or(p.Protocol, corev1.ProtocolTCP) == corev1.ProtocolTCP {
				names = append(names, p.Name)
			}
		}
	}
	return names
}

// allowsPort reports whether the network plugin lets a rule's peers connect to a TCP port. Unlike findBlocking, which asks
// what the policy's author intended, it counts a range. names are the port's names in the server.
func allowsPort(ports []networkingv1.NetworkPolicyPort, number uint16, names ...string) bool {
	return len(ports) == 0 || slices.ContainsFunc(ports, func(p networkingv1.NetworkPolicyPort) bool {
		switch {
		case p.Protocol != nil && *p.Protocol != corev1.ProtocolTCP:
			return false
		case p.Port == nil:
			return true
		case p.Port.Type == intstr.String:
			return slices.Contains(names, p.Port.StrVal)
		}
		return p.Port.IntVal <= int32(number) && int32(number) <= *cmp.Or(p.EndPort, &p.Port.IntVal)
	})
}

// policyMemory is how long HadPolicies remembers a deleted policy. It exceeds the time for which a failed call fails `check`.
const policyMemory = 5 * time.Minute

// HadPolicies reports whether a policy of any kind can select a namespace's pods, or could in the last few minutes. It is also
// true until the NetworkPolicies are listed.
func (s *Source) HadPolicies(namespace string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &s.policies
	return !p.listed || len(p.byNamespace[namespace]) > 0 || len(p.listPlugins(namespace)) > 0 ||
		time.Since(p.emptied[namespace]) < policyMemory || time.Since(p.emptied[clusterWide]) < policyMemory
}

// noteEmptied records that a namespace has lost its last policy. The caller holds Source.mu.
func (p *policies) noteEmptied(namespace string) {
	maps.DeleteFunc(p.emptied, func(_ string, at time.Time) bool { return time.Since(at) >= policyMemory })
	if p.emptied == nil {
		p.emptied = map[string]time.Time{}
	}
	p.emptied[namespace] = time.Now()
}
