package kubectlplugin

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
)

// A controller that keeps failing its readiness probe fails the check, but one that has just started does not.
func TestCheckController(t *testing.T) {
	const script = `
case "$*" in
*"get --raw"*/pods*portolan-controller*) echo '{"items": [{"metadata": {"name": "controller-a"},
  "status": {"containerStatuses": [{"name": "controller", "ready": %t, "state": {"running": {"startedAt": %q}}}]}}]}' ;;
*"get --raw"*) echo '{}' ;;
*"get nodes"*) printf 'node1' ;;
*"get pods"*) printf 'node1 registrar-a\n' ;;
*) echo '[{"name": "version"}]' ;;
esac`
	for _, tt := range []struct {
		isReady bool
		age     time.Duration
		code    int
		want    string
	}{
		{true, time.Hour, 0, "healthy: "},
		{false, 0, 0, "healthy: "},
		{false, time.Hour, report.ExitFailure, "controller FAILED: controller-a cannot use the API server"},
	} {
		code, out, errText := withKubectl(t, fmt.Sprintf(script, tt.isReady, time.Now().Add(-tt.age).Format(time.RFC3339)), "check")
		if code != tt.code || !strings.Contains(strings.Join(strings.Fields(out+errText), " "), tt.want) {
			t.Errorf("%+v: exit status %d:\n%s%s", tt, code, out, errText)
		}
	}
}
