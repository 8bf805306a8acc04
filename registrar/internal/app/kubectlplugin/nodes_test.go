package kubectlplugin

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
)

// If no registrar responds, a command says first that its result is incomplete, and does not claim that the mesh has no pods.
func TestNoRegistrarResponds(t *testing.T) {
	t.Parallel()
	const script = `case "$*" in
"get nodes"*) printf 'node1\nnode2\n' ;;
"get pods -n portolan-system"*) printf 'node1 registrar-a\nnode2 registrar-b\n' ;;
"get "*"pod/web-1"*) echo '{"metadata": {"name": "web-1"}, "spec": {"nodeName": "node2"}, "status": {"phase": "Running"}}' ;;
*) echo 'timeout' >&2; exit 1 ;;
esac`
	for _, args := range []string{
		"access -n shop", "access -n shop payments", "access -n shop pod/web-1", "access -n shop --propose", "outside -n shop", "outside -n shop web",
		"reconnect -n shop", "reconnect -n shop web-1", "top -n shop pod/web-1", "status",
	} {
		code, out, errText := withKubectl(t, script, strings.Fields(args+" --mesh-namespace=portolan-system")...)
		text := out + errText
		if code != report.ExitFailure || !strings.HasPrefix(strings.TrimPrefix(text, "kubectl portolan: "), "the result is incomplete: ") ||
			!strings.Contains(text, "registrar-b does not respond") || strings.Contains(text, "no pod") || strings.Contains(text, "no service") {
			t.Errorf("%s: exit status %d and\n%s", args, code, text)
		}
	}
}
