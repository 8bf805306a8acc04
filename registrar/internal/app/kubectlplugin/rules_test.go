package kubectlplugin

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/netpath"
)

// The plugin asks every node with a called pod for its rule, even beyond the limit on other queries. The call is not
// said to work if one of them does not answer.
func TestExplainRules(t *testing.T) {
	facts := explain.Facts{
		Node: "node0", Call: explain.Call{Host: "payments.aether.internal", Port: 9090}, Time: time.Unix(1, 0), Path: &netpath.Report{},
		Caller:  explain.Caller{Pod: "shop/checkout-1", SPIFFE: "spiffe://td/ns/shop/sa/checkout", CertificateEnds: time.Unix(2, 0)},
		Service: &explain.Service{Name: "shop/payments", Addresses: []netip.Addr{netip.MustParseAddr("198.18.0.3")}, Route: &explain.Route{Port: 9090, Protocol: "http"}},
	}
	for i := 1; i <= 5; i++ {
		facts.Pods = append(facts.Pods, explain.Pod{Name: fmt.Sprint("shop/payments-", i), Node: fmt.Sprint("node", i), Protocol: "http", Health: "healthy", Assigned: true})
	}
	doc, err := json.Marshal(report.ExplainDoc{Answer: explain.Explain(facts), Facts: facts})
	if err != nil {
		t.Fatal(err)
	}
	const script = `
case "$*" in
*"get pod checkout-1"*) printf 'shop/checkout-1 node0' ;;
*name=portolan-registrar*) printf 'node%%s registrar-%%s\n' 0 0 1 1 2 2 3 3 4 4 5 5 ;;
*registrar-0*explain*) echo '%s'; exit 1 ;;
*registrar-5*status*) %s ;;
*exec*) echo '{}' ;;
esac`
	for _, tt := range []struct {
		node5       string
		code        int
		out, stderr string
	}{
		{`echo '{}'`, 0, "shop/checkout-1 reaches shop/payments:9090; no recent call", ""},
		{
			`echo '{"attachments": [{"namespace": "shop", "pod": "payments-5", "access": {"rule": [{"port": 9090, "origin": {"key": "allow"}}]}}]}'; exit 2`, report.ExitFailure,
			"some calls are denied: the access rule of shop/payments-5 denies ns/shop/sa/checkout on port 9090\nnext: admit it", "some calls are denied",
		},
		{"echo away >&2; exit 1", 1, "only the registrar on node5 knows", "explained without the access rules of node5: registrar-5 does not respond: away\nkubectl portolan: the mesh cannot tell"},
	} {
		code, out, errText := withKubectl(t, fmt.Sprintf(script, doc, tt.node5), "explain", "checkout-1", "payments:9090")
		if code != tt.code || !strings.HasPrefix(out, tt.out) || !strings.Contains(errText, tt.stderr) {
			t.Errorf("%s: exit status %d, %q:\n%s", tt.node5, code, errText, out)
		}
	}
}

// Plaintext counts and the keys of Namespaces appear once for the cluster. A key that matches no pod fails the check
// only if every node has answered.
func TestCheckAccess(t *testing.T) {
	const script = `
case "$*" in
*"get --raw"*) echo '{}' ;;
*"get nodes"*) printf 'node%%s\n' %s ;;
*"get pods"*) printf 'node%%s registrar-%%s\n' 1 a 2 b ;;
*) echo '[{"name": "version"}, {"name": "plaintext", "plaintext": [{"service": "shop/web", "port": 80, "admitted": 2}]},
	{"name": "namespace rules", "keys": [{"namespace": "shop", "key": "allow.inbound.aether.io/wbe"}]}]' ;;
esac`
	for nodes, want := range map[string]string{"1 2": "rules FAILED: shop: ", "1 2 3": "rules note: on the 2 of 3 nodes that report it, shop: "} {
		code, out, errText := withKubectl(t, fmt.Sprintf(script, nodes), "check")
		text := strings.Join(strings.Fields(out), " ")
		for _, want := range []string{want + "allow.inbound.aether.io/wbe matches no pod", "plaintext note: shop/web port 80: 4 admitted, 0 refused"} {
			if code != report.ExitFailure || !strings.Contains(errText, ": 1 of ") || strings.Count(text, want) != 1 {
				t.Errorf("exit status %d, %q; want %q once in\n%s", code, errText, want, out)
			}
		}
	}
}
