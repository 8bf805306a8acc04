package source

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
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

// LookupNetwork returns the state of any node's pod, and the effect of its NetworkPolicies on one of the mesh's ports.
// It asks the API server, because the watches have neither other nodes' pods nor the policies' peers.
func (s *Source) LookupNetwork(ctx context.Context, pod model.PodRef, number uint16) (model.PodNetwork, error) {
	found, ok, err := s.FetchPod(ctx, pod)
	if err != nil {
		return model.PodNetwork{}, fmt.Errorf("read pod %s/%s: %w", pod.Namespace, pod.Name, err)
	}
	if !ok || endingOf(found) != model.Living {
		return model.PodNetwork{Gone: true}, nil
	}
	policies, err := s.cfg.Client.NetworkingV1().NetworkPolicies(pod.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return model.PodNetwork{}, fmt.Errorf("list the NetworkPolicies of namespace %s: %w", pod.Namespace, err)
	}
	return evaluatePolicies(found, policies.Items, number), nil
}

func evaluatePolicies(p *corev1.Pod, policies []networkingv1.NetworkPolicy, number uint16) model.PodNetwork {
	selecting := slices.DeleteFunc(policies, func(o networkingv1.NetworkPolicy) bool { return !readPolicy(&o).selects(p.Labels) })
	ready, _ := readyConditionOf(p)
	return model.PodNetwork{
		Ready:   ready,
		Ingress: findEffect(selecting, networkingv1.PolicyTypeIngress, number),
		Egress:  findEffect(selecting, networkingv1.PolicyTypeEgress, number),
	}
}

// findEffect evaluates the policies that select a pod. Policies add up, so one rule that allows the port for all peers
// clears the others.
func findEffect(policies []networkingv1.NetworkPolicy, direction networkingv1.PolicyType, number uint16) model.PolicyEffect {
	var e model.PolicyEffect
	for _, p := range policies {
		if !slices.Contains(p.Spec.PolicyTypes, direction) {
			continue
		}
		switch peers := listAllowedPeers(p.Spec, direction, number); {
		case len(peers) == 0:
			e.Lacking = append(e.Lacking, p.Namespace+"/"+p.Name)
		case slices.ContainsFunc(peers, func(list []networkingv1.NetworkPolicyPeer) bool { return len(list) == 0 }):
			return model.PolicyEffect{}
		default:
			e.Limiting = append(e.Limiting, p.Namespace+"/"+p.Name)
		}
	}
	return e
}

// listAllowedPeers returns the peers of each rule that allows the port. An empty list stands for all peers.
func listAllowedPeers(spec networkingv1.NetworkPolicySpec, direction networkingv1.PolicyType, number uint16) [][]networkingv1.NetworkPolicyPeer {
	var out [][]networkingv1.NetworkPolicyPeer
	for _, rule := range spec.Ingress {
		if direction == networkingv1.PolicyTypeIngress && allowsPort(rule.Ports, number) {
			out = append(out, rule.From)
		}
	}
	for _, rule := range spec.Egress {
		if direction == networkingv1.PolicyTypeEgress && allowsPort(rule.Ports, number) {
			out = append(out, rule.To)
		}
	}
	return out
}

// allowsPort reports whether the network plugin lets a rule's peers connect to a TCP port. Unlike findBlocking, which asks
// what the policy's author intended, it counts a range. No container declares the mesh's ports, so a name never matches.
func allowsPort(ports []networkingv1.NetworkPolicyPort, number uint16) bool {
	return len(ports) == 0 || slices.ContainsFunc(ports, func(p networkingv1.NetworkPolicyPort) bool {
		switch {
		case p.Protocol != nil && *p.Protocol != corev1.ProtocolTCP:
			return false
		case p.Port == nil:
			return true
		}
		return p.Port.Type == intstr.Int && p.Port.IntVal <= int32(number) && int32(number) <= *cmp.Or(p.EndPort, &p.Port.IntVal)
	})
}
