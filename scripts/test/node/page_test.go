package node

import (
	"os/exec"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// The unchanged commands of docs/guides/single-machine.md install the
// mesh, call a service by name and port, and uninstall everything.
func TestInstallOnOneMachine(t *testing.T) {
	script, err := page.JoinScripts(repo.Path("docs/guides/single-machine.md"),
		"## Set up a pod network", "## Start the mesh", "## Create two pods", "## Replace Envoy without downtime", "## Undo")
	if err != nil {
		t.Fatal(err)
	}
	// The sandbox has its own /run and /var/lib. These overlays cover the other directories that the page installs
	// into, so that the test does not write to the machine.
	const own = `
for dir in /etc /opt; do
  mkdir -p /run/overlay$dir/upper /run/overlay$dir/work
  mount -t overlay overlay -o lowerdir=$dir,upperdir=/run/overlay$dir/upper,workdir=/run/overlay$dir/work $dir
done
trap 'kill $(jobs -p) 2> /dev/null; cat /var/log/portolan/*.log >&2' ERR
`
	cmd := exec.CommandContext(t.Context(), "unshare", "--mount", "--propagation", "slave", "bash", "-euo", "pipefail", "-c", own+script)
	cmd.Dir = repo.Path(".")
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if !strings.Contains(string(out), "Apache License") {
		t.Errorf("the call by port does not answer with the file:\n%s", out)
	}
}
