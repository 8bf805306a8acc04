package kubectlplugin

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
)

// buildAccessCluster returns the script of a kubectl whose first two nodes have each seen one caller of shop/payments.
// third is what a third node does; it does not exist if that is empty.
func buildAccessCluster(t *testing.T, third string) string {
	t.Helper()
	encode := func(caller access.Caller) []byte {
		since := time.Date(2026, 1, 2, 11, 0, 0, 0, time.UTC)
		out, err := json.Marshal(audit.Report{TrustDomain: "td", Since: since, Services: []audit.Service{{
			Namespace: "shop", Name: "payments", Since: since, Rules: []audit.Rules{{}},
			Ports: []audit.Port{{Number: 8080, Callers: []audit.Seen{{Caller: caller, Passed: 1}}}},
		}, {Namespace: "shop", Name: "web", Since: since}}})
		if err != nil {
			t.Fatal(err)
		}
		return out
	}
	nodes := "node1 node2"
	if third != "" {
		nodes += " node3"
	}
	return fmt.Sprintf(`
case "$*" in
*"config view --minify"*) printf shop ;;
*"get nodes"*) printf '%%s\n' %s ;;
*"get pods"*) printf 'node1 registrar-a\nnode2 registrar-b\nnode3 registrar-c\n' ;;
*"get --raw /api/v1/namespaces/shop/pods"*) echo '{}' ;;
*"get --raw /api/v1/pods"*) echo '{"items": [{"metadata": {"namespace": "ops", "name": "scraper"}, "status": {"podIPs": [{"ip": "10.1.0.7"}]}},
	{"metadata": {"namespace": "ops", "name": "agent"}, "spec": {"hostNetwork": true}, "status": {"podIPs": [{"ip": "10.1.0.7"}]}}]}' ;;
*"registrar-a -c registrar -- registrar access -n shop -o json") echo '%s' ;;
*"registrar-b -c registrar -- registrar access -n shop -o json") echo '%s' ;;
*"registrar access -o json") echo '{"services": [{"namespace": "ops", "name": "db"}]}' ;;
*registrar-c*) %s ;;
*) echo "unexpected: $*" >&2; exit 9 ;;
esac
`, nodes, encode(access.Caller{ID: "spiffe://td/ns/shop/sa/a"}), encode(access.Caller{Address: netip.MustParseAddr("10.1.0.7")}), third)
}

// The plugin merges the callers of all nodes, and proposes no command to run unless every node knows its callers.
func TestAccess(t *testing.T) {
	const (
		annotate   = "annotate namespace shop --overwrite 'allow.inbound.aether.io/payments=8080=ns/shop/sa/a 10.1.0.7/32; *=none'\n"
		older      = `echo 'registrar: unknown command "access"' >&2; exit 1`
		incomplete = `echo '{"problems": ["no Envoy"]}'; exit 2`
	)
	for _, tt := range []struct {
		args, third string
		code        int
		want        string
	}{
		{"", "", 0, "    ns/shop/sa/a                             allowed  1 passed\n    10.1.0.7 (pod ops/scraper) in plaintext  allowed  1 passed\n"},
		{"-n shop -o json", "", 0, `"verdict": "allowed"`},
		{"-o yaml", "", 0, "verdict: allowed\n"},
		{"payments --propose -o yaml", "", 0, "value: 8080=ns/shop/sa/a 10.1.0.7/32; *=none\n"},
		{"payments --propose", "", 0, "\nkubectl " + annotate},
		{"payments --propose --context=prod", "", 0, "\nkubectl --context=prod " + annotate},
		{"payments --propose -o json", "", 0, `"value": "8080=ns/shop/sa/a 10.1.0.7/32; *=none"`},
		{"payments --propose", older, 2, "# the result is incomplete: node3: registrar-c does not respond: unknown command \"access\"\n"},
		{"payments --propose", incomplete, 2, "\n# kubectl " + annotate},
		{"payments --propose -o manifest", "", 0, "\n    allow.inbound.aether.io/payments: >-\n      8080=ns/shop/sa/a 10.1.0.7/32;\n      *=none\n"},
		{"payments --propose -o manifest", incomplete, 2, "\n    # allow.inbound.aether.io/payments: >-\n"},
		{"payments -o manifest", "", 1, "add --propose"},
		{"payments", incomplete, 2, "the result is incomplete: node3: no Envoy\nshop/payments, "},
		{"paymnets", "", 1, `no pod in the mesh belongs to the service "paymnets" in the namespace shop; choose among payments and web`},
		{"paymnets", incomplete, 2, "the result is incomplete: node3: no Envoy"},
		{"-A", "", 0, "ops/db, calls since"},
		{"payments --since 1m", "", 0, "warning: --since keeps the callers whose calls have no known time"},
		{"--since -1m", "", 1, "write a positive duration"},
		{"-n Shop", "", 1, `-n "Shop": write the name of a namespace`},
		{"-o xml", "", 1, "use text, json or yaml, or manifest with --propose"},
	} {
		code, out, errText := withKubectl(t, buildAccessCluster(t, tt.third), append([]string{"access"}, strings.Fields(tt.args)...)...)
		if code != tt.code || !strings.Contains(out+errText, tt.want) || strings.HasPrefix(tt.args, "payments") && strings.Contains(out, "web") {
			t.Errorf("access %s: exit status %d, want %d and %q in\n%s%s", tt.args, code, tt.code, tt.want, out, errText)
		}
	}
}
