package kubectlplugin

import (
	"strings"
	"testing"
)

// buildEgressCluster returns the script of a kubectl whose first node has the pod web-0, which calls a.test. second is what the
// other node does.
func buildEgressCluster(second string) string {
	return `
case "$*" in
"config view"*) printf shop ;;
"get nodes"*) printf 'node1\nnode2\n' ;;
"get pods"*) printf 'node1 registrar-a\nnode2 registrar-b\n' ;;
*registrar-b*) ` + second + ` ;;
*registrar-a*"--namespace=shop --open=true"*) echo '{"time": "2026-01-02T00:00:00Z", "pods": 1, "podCallers": {"shop/web-0": "web"},
	"coverage": {"pods": {"shop/web-0": {"caller": "web"}}, "nameservers": ["10.96.0.10:53"]}, "calls": [
	{"namespace": "shop", "caller": "web", "kind": "host", "destination": "a.test", "port": 443, "protocol": "tcp", "opened": 1, "addresses": ["192.0.2.1"]}]}' ;;
"get --raw /api/v1/namespaces/shop/pods"*) echo '{"items": [{"metadata": {"name": "web-0", "labels": {"app": "web"}}}]}' ;;
"get --raw"*) echo '{}' ;;
*) echo "unexpected: $*" >&2; exit 9 ;;
esac`
}

// outside --propose writes only policies to standard output, and none that could block a call which a node has not reported.
func TestOutsidePropose(t *testing.T) {
	t.Parallel()
	const (
		idle     = `echo '{"time": "2026-01-02T00:00:00Z", "coverage": {}}'`
		overflow = `echo '{"coverage": {}, "calls": [{"namespace": "shop", "caller": "web", "kind": "other"}]}'`
	)
	for _, tt := range []struct {
		args, second string
		code         int
		out, err     string
	}{
		{"--propose", idle, 0, "--- # Pod web-0 may call: # - all pods of the cluster, and DNS # - a.test port 443 apiVersion: networking.k8s.io/v1", "warning: a.test: allowed by address"},
		{"--propose web --cilium", idle, 0, "toFQDNs: - matchName: a.test", ""},
		{"--propose -o json", idle, 0, `{ "kind": "List", "apiVersion": "v1", "items": [ { "kind": "NetworkPolicy"`, ""},
		{"--propose", "echo timeout >&2; exit 1", 2, "", "node2: registrar-b does not respond: timeout"},
		{"--propose", `echo '{"pods": 1}'`, 2, "", "node2: the registrar is too old"},
		{"--propose", overflow, 2, "", "no policy for web: some destinations are beyond a limit"},
		{"--propose --allow b.test", idle, 1, "", `--allow "b.test": found no such destination`},
		{"--propose -A", idle, 1, "", "write -n NAMESPACE instead of -A"},
		{"--cilium", idle, 1, "", "add --propose"},
	} {
		code, out, errText := withKubectl(t, buildEgressCluster(tt.second), strings.Fields("outside "+tt.args)...)
		if code != tt.code || !strings.Contains(strings.Join(strings.Fields(out), " "), tt.out) || (out == "") != (tt.out == "") || !strings.Contains(errText, tt.err) {
			t.Errorf("%s: exit status %d, want %d, %q and %q in\n%s%s", tt.args, code, tt.code, tt.out, tt.err, out, errText)
		}
	}
}
