package source

import (
	"fmt"
	"slices"
	"testing"

	networkingv1 "k8s.io/api/networking/v1"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// applyPolicies returns a pod without labels that asks for Services, with the effect of the policies.
func applyPolicies(objects ...*networkingv1.NetworkPolicy) model.Workload {
	all, w := policies{listed: true, byNamespace: map[string][]policy{}}, model.Workload{Services: model.WorkloadServices{Asks: true}}
	for _, o := range objects {
		all.replace("", readPolicy(o))
	}
	all.applyTo(&w, nil)
	return w
}

// parsePolicies parses a list of specs, names them a, b and so on, and fills in policyTypes as the API server does.
func parsePolicies(t *testing.T, specs string) (out []*networkingv1.NetworkPolicy) {
	t.Helper()
	var parsed []networkingv1.NetworkPolicySpec
	if err := yaml.UnmarshalStrict([]byte(specs), &parsed); err != nil {
		t.Fatal(err)
	}
	for i, spec := range parsed {
		p := &networkingv1.NetworkPolicy{Spec: spec}
		if p.Name = string(rune('a' + i)); spec.PolicyTypes == nil {
			p.Spec.PolicyTypes = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
			if len(spec.Egress) > 0 {
				p.Spec.PolicyTypes = append(p.Spec.PolicyTypes, networkingv1.PolicyTypeEgress)
			}
		}
		out = append(out, p)
	}
	slices.Reverse(out) // the order of arrival must not matter
	return out
}

// A rule blocks the mesh if it is in effect and lists TCP ports without naming 15009. Egress to port 53 is exempt.
func TestBlockingRule(t *testing.T) {
	t.Parallel()
	const first = "ingress rule 1 of NetworkPolicy db"
	for rules, want := range map[string]string{
		`ingress: []`:                                                      "",
		`ingress: [{from: [{podSelector: {}}]}]`:                           "",
		`ingress: [{ports: [{port: 6379}]}]`:                               first,
		`ingress: [{ports: [{port: redis, protocol: TCP}]}]`:               first,
		`ingress: [{ports: [{port: 6379}, {port: 15009}]}]`:                "",
		`ingress: [{ports: [{port: 6379}, {port: 15009, protocol: UDP}]}]`: first,
		`ingress: [{ports: [{port: 6379}, {protocol: TCP}]}]`:              "",
		`ingress: [{ports: [{port: 6379}, {protocol: UDP}]}]`:              first,
		`ingress: [{ports: [{port: 6379, protocol: SCTP}]}]`:               "",
		`ingress: [{ports: [{port: 1024, endPort: 65535}]}]`:               first,
		`ingress: [{ports: [{port: 15009, endPort: 15010}]}]`:              first,
		`ingress: [{ports: [{port: 53}, {port: 53, protocol: UDP}]}]`:      first,
		`egress: [{ports: [{port: 53, endPort: 80}]}]`:                     "egress rule 1 of NetworkPolicy db",
		`ingress: [{ports: [{port: 53, endPort: 80}]}]`:                    first,
		`ingress: [{ports: [{port: 15009}]}, {ports: [{port: 80}]}]`:       "",
		`egress: [{ports: [{port: 53}, {port: 53, protocol: UDP}]}]`:       "",
		`egress: [{ports: [{port: 53}]}, {ports: [{port: 443}]}]`:          "egress rule 2 of NetworkPolicy db",
		"policyTypes: [Ingress]\negress: [{ports: [{port: 443}]}]":         "",
		"policyTypes: [Egress]\ningress: [{ports: [{port: 443}]}]":         "",
	} {
		var p networkingv1.NetworkPolicy
		if err := yaml.UnmarshalStrict([]byte(rules), &p.Spec); err != nil {
			t.Fatal(err)
		}
		if p.Name = "db"; p.Spec.PolicyTypes == nil {
			p.Spec.PolicyTypes = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress}
		}
		if got := applyPolicies(trimPolicy(&p)).Services.BlockingRule; got != want {
			t.Errorf("%s: got %q, want %q", rules, got, want)
		}
	}
}

// An egress rule is found even if an ingress rule of the same or another policy comes first.
func TestBlocksEgress(t *testing.T) {
	t.Parallel()
	for second, want := range map[string]bool{
		`egress: [{ports: [{port: 53}]}]`:                                           false,
		`egress: [{ports: [{port: 80}]}]`:                                           true,
		`egress: [{ports: [{port: 80}]}], podSelector: {matchLabels: {app: other}}`: false,
	} {
		s := applyPolicies(parsePolicies(t, "[{ingress: [{ports: [{port: 80}]}]}, {"+second+"}]")...).Services
		if s.BlocksEgress != want || s.BlockingRule != "ingress rule 1 of NetworkPolicy a" {
			t.Errorf("%s: got %q and %t, want %t", second, s.BlockingRule, s.BlocksEgress, want)
		}
	}
}

// Another policy can allow port 15009 for a rule's peers, but only if it is known to include all of them.
func TestPoliciesAddUp(t *testing.T) {
	t.Parallel()
	const web, db = `{podSelector: {matchLabels: {app: web}}}`, `{podSelector: {matchLabels: {app: db}}}`
	const team, teamWeb = `{namespaceSelector: {matchLabels: {team: a}}}`, `{namespaceSelector: {matchLabels: {team: a}}, podSelector: {matchLabels: {app: web}}}`
	for _, tt := range []struct {
		of80, of15009 string
		joins         bool
	}{
		{web, "", true},
		{web, web, true},
		{web + "," + db, db + "," + web, true},
		{web, `{podSelector: {}}`, true},
		{"", `{namespaceSelector: {}}`, true},
		{teamWeb, team, true},
		{`{ipBlock: {cidr: 10.0.0.0/8}}`, `{namespaceSelector: {}}`, true},
		{web, db, false},
		{web + "," + db, web, false},
		{"", web, false},
		{team, teamWeb, false},
		{teamWeb, web, false},
		{teamWeb, `{podSelector: {}}`, false},
		{web, team, false},
		{`{ipBlock: {cidr: 10.0.0.0/8}}`, `{podSelector: {}}`, false},
	} {
		specs := fmt.Sprintf(`[{ingress: [{from: [%s], ports: [{port: 80}]}]}, {ingress: [{from: [%s], ports: [{port: 15009}]}]}]`, tt.of80, tt.of15009)
		if got := applyPolicies(parsePolicies(t, specs)...).Services.BlockingRule; (got == "") != tt.joins {
			t.Errorf("%s: blocked by %q", specs, got)
		}
	}
}

// A rule opens ports if it allows port 15009 for a peer without access to all ports. A policy isolates a pod unless a
// rule allows everything.
func TestOpeningAndIsolation(t *testing.T) {
	t.Parallel()
	const local = `from: [{podSelector: {}}]`
	for specs, want := range map[string]string{
		`[]`:                    "|||",
		`[{}]`:                  "||a|",
		`[{}, {ingress: [{}]}]`: "|||",
		`[{podSelector: {matchLabels: {app: other}}}, {policyTypes: [Egress]}]`:   "|||b",
		`[{ingress: [{` + local + `}]}]`:                                          "||a|",
		`[{ingress: [{ports: [{port: 80}, {port: 15009}]}]}]`:                     "ingress rule 1 of NetworkPolicy a||a|",
		`[{ingress: [{ports: [{port: 15000, endPort: 16000}]}]}]`:                 "ingress rule 1 of NetworkPolicy a||a|",
		`[{ingress: [{` + local + `, ports: [{port: 15009}]}, {` + local + `}]}]`: "||a|",
		`[{policyTypes: [Egress], egress: [{ports: [{port: 15009}]}]}]`:           "|egress rule 1 of NetworkPolicy a||a",
	} {
		w := applyPolicies(parsePolicies(t, specs)...)
		if got := w.Services.OpeningIngress + "|" + w.Services.OpeningEgress + "|" + w.Isolation.Ingress + "|" + w.Isolation.Egress; got != want {
			t.Errorf("%s: got %s, want %s", specs, got, want)
		}
	}
}
