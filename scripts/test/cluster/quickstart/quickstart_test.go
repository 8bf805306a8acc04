// Package quickstart tests the commands of the quick start, the tutorial and several guides, unchanged, in a separate
// lab. Except in the guide to mesh hostnames, the output must contain the lines that the pages show.
//
// `make screenshots-tutorial` runs the test with -screenshots, which renews docs/images/tutorial-*.png and prints each
// command's output.
package quickstart

import (
	"errors"
	"io/fs"
	"os"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// The quick start creates a healthy mesh, in which its next steps and the guides work, and removes the lab again.
func TestQuickStart(t *testing.T) {
	r := newReader(t)
	quickStart := readDocument(t, "docs/start/quickstart.md")
	r.runSection(t, quickStart, "## Start a cluster")
	r.runSection(t, quickStart, "## Install the mesh")
	if !t.Run("tutorial", r.followTutorial) {
		return // its application may still run
	}
	t.Run("guides", r.followGuides)
	t.Run("stateful application", r.followStatefulGuide)
	t.Run("mesh hostnames", r.callMeshHostnames)
	r.runSection(t, quickStart, "## Clean up")
	if _, err := os.Stat(labDir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("%s is left: %v", labDir, err)
	}
	quickStart.wantFinished(t)
}

// callMeshHostnames gets a response from each port and the 503 that the guide describes. It then makes every request to
// one port fail, and waits until top shows the caller, the reason and the latency.
func (r reader) callMeshHostnames(t *testing.T) {
	t.Helper()
	script, err := page.JoinScripts(repo.Path("docs/guides/mesh-hostnames.md"),
		"## Declare the ports of two services", "## Send a request to each port", "## Look at the mesh")
	if err != nil {
		t.Fatal(err)
	}
	wantPatterns(t, strings.ReplaceAll(r.run(t, script), `": `, `":`),
		`"200 payments-[a-z0-9-]+:8080":1`,
		`"pod":"payments-[a-z0-9-]+".*"port":9090`,
		`"banner":"hello from payments-[a-z0-9-]+ port 5432","echo":"hello"`,
		`"200 orders-[a-z0-9-]+:8081":1`,
		`"503":1`,
		`\npayments +8080 +http +2/2 +[0-9.]+ `, // the requests in the background may start late
		`\n\d+ passed`,                          // a failed check would have stopped the script
		`reaches .*payments`,
		`7777`, `\nexit status 2\n`)

	r.openTerminal(t, "call get -rate=10 -duration=5m http://orders.aether.internal/status/503")
	r.openTerminal(t, "kubectl portolan top orders:8080 --watch --interval=1s").awaitOutput(t,
		`(?m)^orders +8080 +http +default/client +[0-9.]+ +100\.0 +0( +<?[0-9.]+){3} +-\s+failed: the application returned an error \(503\)$`)
}
