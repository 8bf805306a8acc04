package daemon

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/app/report"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/checktext"
)

// With --verbose, the command prints a line for each check of the running registrar, and its exit status says
// whether one failed.
func TestCheckCommand(t *testing.T) {
	r := newRunner(t, func(runConfig) []model.Pod { return nil })
	r.start(t)
	code, out, errText := registrar.Run("check", "--verbose", "--admin-socket", r.cfg.AdminSocket)
	out = checktext.Unfold(out)
	if code != report.ExitFailure || !strings.Contains(out, "data plane    FAILED: "+r.pods.Missing()+"\n") || !strings.HasPrefix(errText, "registrar: 1 of ") {
		t.Errorf("exit status %d, %q\n%s", code, errText, out)
	}
	lines := strings.Count(out, "\n") - 4 // without the headline and the counts
	var checks []check.Result
	_, out, _ = registrar.Run("check", "-o", "json", "--admin-socket", r.cfg.AdminSocket)
	if err := json.Unmarshal([]byte(out), &checks); err != nil || len(checks) != lines {
		t.Errorf("%v; want %d results: %s", err, lines, out)
	}
	if code, _, errText := registrar.Run("check", "--cni-conf-dir=/etc/cni", "--admin-socket", r.cfg.AdminSocket); code != 1 || errText != "registrar: --cni-conf-dir is only for --pre: a running registrar is checked with its own settings\n" {
		t.Errorf("a flag without effect: exit status %d, %q", code, errText)
	}
	if code, _, errText := registrar.Run("check", "--admin-socket", filepath.Join(t.TempDir(), "none")); code != 1 || !strings.Contains(errText, "start `registrar run`") {
		t.Errorf("without a registrar: exit status %d, %q", code, errText)
	}
}
