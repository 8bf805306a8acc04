package measure

import (
	"os/exec"
	"testing"
)

// A measured process runs with the runtime's defaults. The test is not parallel, because it changes the environment.
func TestClearRuntimeSettings(t *testing.T) {
	t.Setenv("GOGC", "400")
	t.Setenv("GOMEMLIMIT", "1GiB")
	t.Setenv("GOMAXPROCS", "1")
	ClearRuntimeSettings()
	if out, err := exec.Command("sh", "-c", `printf %s "$GOGC$GOMEMLIMIT$GOMAXPROCS"`).Output(); err != nil || len(out) > 0 {
		t.Errorf("a new process sees %q (%v)", out, err)
	}
}
