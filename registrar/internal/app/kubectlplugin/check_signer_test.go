package kubectlplugin

import (
	"fmt"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
)

// A stopped signer fails the check before a pod waits for it. A mesh that uses SPIRE has no signer.
func TestCheckSigner(t *testing.T) {
	const script = `
case "$*" in
*"get --raw"*/namespaces/*/deployments*) echo '{"items": [{"metadata": {"name": %q}, "status": {"readyReplicas": %d}}]}' ;;
*"get --raw"*) echo '{}' ;;
*"get nodes"*) printf 'node1' ;;
*"get pods"*) printf 'node1 registrar-a\n' ;;
*) echo '[{"name": "version"}]' ;;
esac`
	for _, tt := range []struct {
		deployment  string
		ready, code int
		want        string
	}{
		{"portolan-signer", 1, 0, "healthy: "},
		{"portolan-controller", 0, 0, "healthy: "},
		{"portolan-signer", 0, report.ExitFailure, "failing: no signer runs, so new pods may not start (signer)"},
	} {
		code, out, errText := withKubectl(t, fmt.Sprintf(script, tt.deployment, tt.ready), "check")
		if code != tt.code || !strings.Contains(out+errText, tt.want) {
			t.Errorf("%+v: exit status %d:\n%s%s", tt, code, out, errText)
		}
	}
}
