package cli

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
)

// The pre-installation check lets a real Envoy load the module, and leaves no file behind.
func TestPreCheckForEnvoy(t *testing.T) {
	t.Parallel()
	dir, noExec, envoy := t.TempDir(), mountNoExec(t), wiretest.Binary(t)
	for _, tt := range []struct{ envoy, dir, want string }{
		{envoy, dir + "/missing/module", ""},
		{envoy, noExec + "/module", noExec + "/module, because its file system is mounted noexec: choose a directory on another file system"},
		{dir + "/envoy", dir, "cannot run Envoy: fork/exec " + dir + "/envoy"},
		{"false", dir, "false does not start: run an unmodified Envoy 1.40 or later"},
	} {
		got := (&preConfig{envoy: tt.envoy, moduleDir: tt.dir}).checkEnvoy(t.Context())
		if got.Untested || (got.Health() == check.Healthy) != (tt.want == "") || !strings.Contains(fmt.Sprint(got.Problems), tt.want) {
			t.Errorf("%+v: got %+v", tt, got)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the check left %v (%v)", left, err)
	}
	if got := (&preConfig{moduleDir: noExec}).checkEnvoy(t.Context()); !got.IsUntested() {
		t.Errorf("without an Envoy: got %+v", got)
	}
}
