package source

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"
)

// A policy is named only if it selects the pod, and no policy allows the port for the peer. The expected values are
// the lacking and the limiting policies, for ingress and for egress.
func TestEvaluatePolicies(t *testing.T) {
	t.Parallel()
	const none, lacks, limits = "{[] []} {[] []}", "{[shop/p0] []} {[] []}", "{[] [shop/p0]} {[] []}"
	pod := &corev1.Pod{Namespace: "other", Labels: map[string]string{"app": "web"}}
	for specs, want := range map[string]string{
		`[]`:                none,
		`[{}]`:              lacks,
		`[{ingress: [{}]}]`: none,
		`[{podSelector: {matchLabels: {app: db}}}]`:                                           none,
		`[{podSelector: {matchLabels: {app: web}}, ingress: [{ports: [{port: 8080}]}]}]`:      lacks,
		`[{ingress: [{ports: [{port: http}]}]}]`:                                              lacks,
		`[{ingress: [{ports: [{port: 15008, protocol: UDP}]}]}]`:                              lacks,
		`[{ingress: [{ports: [{port: 15009, endPort: 16000}]}]}]`:                             lacks,
		`[{ingress: [{ports: [{port: 15000, endPort: 15008}]}]}]`:                             none,
		`[{ingress: [{ports: [{protocol: TCP}]}]}]`:                                           none,
		`[{ingress: [{ports: [{port: 8080}]}, {ports: [{port: 15008}]}]}]`:                    none,
		`[{}, {ingress: [{ports: [{port: 15008}]}]}]`:                                         none,
		`[{ingress: [{from: [{podSelector: {}}]}]}]`:                                          limits,
		`[{}, {ingress: [{from: [{podSelector: {}}]}]}]`:                                      "{[shop/p0] [shop/p1]} {[] []}",
		`[{policyTypes: [Egress], ingress: [{}], egress: [{ports: [{port: 53}]}]}]`:           "{[] []} {[shop/p0] []}",
		`[{policyTypes: [Ingress, Egress], egress: [{to: [{ipBlock: {cidr: 10.0.0.0/8}}]}]}]`: "{[shop/p0] []} {[] [shop/p0]}",
	} {
		var parsed []networkingv1.NetworkPolicySpec
		if err := yaml.UnmarshalStrict([]byte(specs), &parsed); err != nil {
			t.Fatal(err)
		}
		var policies []networkingv1.NetworkPolicy
		for i, spec := range parsed {
			if spec.PolicyTypes == nil {
				spec.PolicyTypes = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
			}
			policies = append(policies, networkingv1.NetworkPolicy{Namespace: "shop", Name: fmt.Sprint("p", i), Spec: spec})
		}
		end := newConnectionEnd(pod, policies)
		if got := (podConnection{client: end, server: end, port: 15008}).evaluatePolicies(); fmt.Sprint(got.Ingress, got.Egress) != want {
			t.Errorf("%s: got %v %v, want %s", specs, got.Ingress, got.Egress, want)
		}
	}
}

// A rule that admits the client to the dialed port, by number or by name, explains no failure.
func TestPoliciesOfConnection(t *testing.T) {
	t.Parallel()
	server := &corev1.Pod{Namespace: "shop", Spec: corev1.PodSpec{Containers: []corev1.Container{{
		Ports: []corev1.ContainerPort{{Name: "http", ContainerPort: 8080}, {Name: "admin", ContainerPort: 9090}, {Name: "quic", ContainerPort: 8080, Protocol: "UDP"}},
	}}}}
	client := &corev1.Pod{Namespace: "front", Labels: map[string]string{"app": "ui"}}
	for rules, restricts := range map[string]bool{
		`ingress: [{ports: [{port: http}]}]`:                                                  false,
		`ingress: [{ports: [{port: admin}]}]`:                                                 true,
		`ingress: [{ports: [{port: quic}]}]`:                                                  true,
		`egress: [{ports: [{port: http}]}]`:                                                   false,
		`egress: [{ports: [{port: admin}]}]`:                                                  true,
		`egress: [{to: [{podSelector: {}}]}]`:                                                 true,
		`egress: [{to: [{namespaceSelector: {}}]}]`:                                           false,
		`ingress: [{from: [{podSelector: {}}]}]`:                                              true,
		`ingress: [{from: [{namespaceSelector: {matchLabels: {team: a}}}]}]`:                  false,
		`ingress: [{from: [{namespaceSelector: {matchLabels: {team: b}}}]}]`:                  true,
		`ingress: [{from: [{namespaceSelector: {}, podSelector: {matchLabels: {app: ui}}}]}]`: false,
		`ingress: [{from: [{namespaceSelector: {}, podSelector: {matchLabels: {app: db}}}]}]`: true,
	} {
		var p networkingv1.NetworkPolicy
		if err := yaml.UnmarshalStrict([]byte(rules), &p.Spec); err != nil {
			t.Fatal(err)
		}
		c := podConnection{client: connectionEnd{pod: client, namespaceLabels: map[string]string{"team": "a"}}, server: connectionEnd{pod: server}, port: 8080}
		selected, direction := &c.server, networkingv1.PolicyTypeIngress
		if p.Spec.Egress != nil {
			selected, direction = &c.client, networkingv1.PolicyTypeEgress
		}
		p.Namespace, p.Spec.PolicyTypes = selected.pod.Namespace, []networkingv1.PolicyType{direction}
		selected.policies = []networkingv1.NetworkPolicy{p}
		if got := c.evaluatePolicies(); (got.Ingress.Restricts() || got.Egress.Restricts()) != restricts {
			t.Errorf("%s: got %+v", rules, got)
		}
	}
}
