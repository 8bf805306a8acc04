package main

import (
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// The findings of check are read by the name of their check, and must agree with the exit status.
func TestParseCheck(t *testing.T) {
	t.Parallel()
	const out = `warning: the verdict

Kubernetes Services  warning: a finding
                       fix: a fix
node1 calls          FAILED: another finding
`
	if got, err := parseCheck(out, 2); err != nil || !slices.Equal(got, []string{"Kubernetes Services", "calls"}) {
		t.Errorf("got %q and %v", got, err)
	}
	if _, err := parseCheck(out, 0); err == nil {
		t.Error("findings with the exit status 0 are accepted")
	}
	if _, err := parseCheck("cannot list the nodes", 1); err == nil {
		t.Error("a check that cannot run is accepted")
	}
}

// The edits still fit the product's source. Only the long targets build them.
func TestEditsApply(t *testing.T) {
	t.Parallel()
	edits, err := filepath.Glob(repo.Path("scripts/cmd/soak/testdata/[bs]*.txt"))
	if err != nil || len(edits) == 0 {
		t.Fatalf("found %q: %v", edits, err)
	}
	cmd := exec.Command("scripts/tools/overlay.sh", append([]string{t.TempDir()}, edits...)...)
	cmd.Dir = repo.Path(".")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v: %s", err, out)
	}
}
