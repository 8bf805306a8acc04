package collect

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// newKeyedPod returns a pod with the annotation "hosted", the labels app.kubernetes.io/name=chart and app=pay.ments, and the
// ServiceAccount "account". Its namespace has a key for each of keys.
func newKeyedPod(t *testing.T, names, aliases, keys string) Pod {
	t.Helper()
	source := annotation.AccessSource{Names: strings.Fields(names), Aliases: strings.Fields(aliases), Namespace: map[string]string{}}
	for name := range strings.FieldsSeq(names + " " + aliases) { // these are no access keys
		source.Namespace[annotation.KeyRateLimitPrefix+name] = "8080=5"
	}
	for name := range strings.FieldsSeq(keys) {
		source.Namespace[annotation.KeyAllowPrefix+name] = "*=mesh"
	}
	p := newPod(t, names+aliases, "", "")
	p.Keys = ExplainKeys(source, model.Workload{
		Annotations: map[string]string{annotation.KeyService: "hosted"}, Account: "account",
		AppNames: []string{"chart", "pay.ments"}, HasNameLabel: true,
	})
	return p
}

// formatKeys returns the lines of a report between its title and its first port.
func formatKeys(t *testing.T, r audit.Report) string {
	t.Helper()
	var text strings.Builder
	if err := r.Print(&text); err != nil {
		t.Fatal(err)
	}
	_, body, _ := strings.Cut(text.String(), "\n")
	keys, _, _ := strings.Cut(body, "  port 8080")
	return keys
}

// The report says which key applies to the pods, where its name comes from, and what became of the other names.
func TestKeyChoice(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ name, names, aliases, keys, want string }{
		{"no key", "pay-ments", "account", "other", `
  key: allow.inbound.aether.io/pay-ments is not set (the name is from the pods' app label)
`},
		{"the first name", "hosted", "pay-ments account", "hosted", `
  key: allow.inbound.aether.io/hosted applies (the name is from the pods' annotation endpoint.aether.io/service)
`},
		{"the recommended label", "chart", "pay-ments", "chart", `
  key: allow.inbound.aether.io/chart applies (the name is from the pods' label app.kubernetes.io/name)
`},
		{"a changed label", "old", "", "old", `
  key: allow.inbound.aether.io/old applies (the name is from the pods' former label or annotation)
`},
		{"an alias", "hosted", "pay-ments account", "pay-ments account", `
  key: allow.inbound.aether.io/pay-ments applies, because pay-ments is the first of the pods' names that has a key
    1. hosted (annotation endpoint.aether.io/service): no key
    2. pay-ments (app label): its key applies, but admits no caller that a pod's own rule refuses
    3. account (ServiceAccount): its key is ignored
`},
		{"a hostname that was added to a running pod", "pay-ments hosted", "hosted account", "pay-ments hosted", `
  key: allow.inbound.aether.io/pay-ments applies, because pay-ments is the first of the pods' names that has a key
    1. pay-ments (app label): its key applies
    2. hosted (annotation endpoint.aether.io/service): its key decides the ports that the earlier key omits
`},
	} {
		got := formatKeys(t, newFacts("node1", newKeyedPod(t, tt.names, tt.aliases, tt.keys)).BuildReport(""))
		if diff := cmp.Diff(tt.want[1:], got); diff != "" {
			t.Errorf("%s: %s", tt.name, diff)
		}
	}
}

// Pods share their lines, even across nodes, unless they get different keys.
func TestKeyChoicesOfSeveralPods(t *testing.T) {
	t.Parallel()
	one := newFacts("node1", newKeyedPod(t, "pay-ments", "", "account"), newKeyedPod(t, "pay-ments", "hosted", "account"))
	two := newFacts("node2", newKeyedPod(t, "pay-ments", "", "account"), newKeyedPod(t, "pay-ments", "account", "account"))
	const want = `  key: allow.inbound.aether.io/pay-ments is not set (the name is from the pods' app label)
  key of other pods: allow.inbound.aether.io/account applies, because account is the first of the pods' names that has a key
    1. pay-ments (app label): no key
    2. account (ServiceAccount): its key applies, but admits no caller that a pod's own rule refuses
`
	if diff := cmp.Diff(want, formatKeys(t, audit.Merge(one.BuildReport(""), two.BuildReport("")))); diff != "" {
		t.Error(diff)
	}
}
