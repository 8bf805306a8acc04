package kubectlplugin

import (
	"strings"
	"testing"
)

// Only a node that reports the current roots and issuer is up to date. A node that is down, has no registrar, fails
// or sends an empty report is not.
func TestCAStatus(t *testing.T) {
	const script = `
case "$*" in
*"get configmap"*) printf %s '{"data": {"status.json": "{\"phase\": \"steady\", \"signing\": {\"id\": \"i\", \"notAfter\": \"2999-01-01T00:00:00Z\"}, \"roots\": [{\"id\": \"r\"}]}"}}' ;;
*"get nodes"*) printf 'node1\nnode2\nnode3\nnode4\nnode5 Unknown\n' ;;
*"get pods"*) printf 'node%s registrar-%s\n' 1 a 2 b 3 c 5 a ;;
*registrar-a*) echo '{"nodes": [{"roots": ["r"], "certificates": {"i": 3}}]}' ;;
*registrar-b*) echo "registrar: no registrar responds" >&2; exit 1 ;;
*registrar-c*) echo '{}' ;;
esac`
	code, out, errText := withKubectl(t, script, "ca", "status")
	for _, want := range []string{
		"node1  up to date, with 3 certificates", "node2  registrar-b does not respond", "node3  registrar-c sent an invalid response",
		"node4  no registrar runs on node4", "node5  node5 or its kubelet is down",
	} {
		if code != 0 || !strings.Contains(out, want) {
			t.Errorf("want %q, got exit status %d, %q:\n%s", want, code, errText, out)
		}
	}
}

// Without a signer, or with a bad flag, ca rotate says why and changes nothing.
func TestCARotateRefused(t *testing.T) {
	for _, tt := range []struct{ configMap, flag, want string }{
		{"", "--to=builtin", "if the mesh uses SPIRE"},
		{`{"data": {"roots.pem": "x"}}`, "--to=builtin", "check that the signer runs"},
		{"", "--to=vault", `--to "vault": use builtin or secret`},
		{"", "--timeout=0", "use a positive duration"},
	} {
		code, _, errText := withKubectl(t, `[ "$1" = get ] && echo '`+tt.configMap+`'`, "ca", "rotate", tt.flag)
		if code != 1 || !strings.Contains(errText, tt.want) {
			t.Errorf("want %q, got exit status %d, %q", tt.want, code, errText)
		}
	}
}

// A command whose request was overwritten says so, and leaves the other command's request in place.
func TestCARequestReplaced(t *testing.T) {
	t.Parallel()
	const script = `
case "$*" in
*"get configmap"*) printf %s '{"metadata": {"annotations": {"portolan.aether.io/ca-request": "{\"id\": \"other\"}"}}, "data": {"status.json": "{}"}}' ;;
*"ca-request={"*) ;;
*) echo "ran $*" >&2; exit 1 ;;
esac`
	code, _, errText := withKubectl(t, script, "ca", "rotate", "--abort")
	if code != 1 || !strings.Contains(errText, "has replaced this command's request") || strings.Contains(errText, "ran ") {
		t.Errorf("exit status %d, %q", code, errText)
	}
}
