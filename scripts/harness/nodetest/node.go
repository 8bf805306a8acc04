// Package nodetest starts a whole node (package node) for a test, and prints its logs if
// the test fails. Only tests import it; their TestMain runs them in a sandbox.
package nodetest

import (
	"cmp"
	"context"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Start starts a node that is closed when the test finishes. If Options.Bin is empty, it runs the release builds
// in bin/. The environment variable ENVOY selects the Envoy binary.
func Start(tb testing.TB, options node.Options) *node.Node {
	tb.Helper()
	if options.Bin == "" {
		options.Bin = Bin(tb)
	}
	options.Envoy = os.Getenv("ENVOY")
	options.LogDir = Scratch(tb)
	n, err := node.Start(tb.Context(), options)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := n.Close(context.Background()); err != nil {
			tb.Errorf("close the node: %v", err)
		}
		if tb.Failed() {
			n.DumpLogs(os.Stderr, 40)
			if err := saveLogs(tb, n); err != nil {
				tb.Errorf("save the node's logs: %v", err)
			}
		}
	})
	return n
}

// saveLogs keeps more of the logs than the output has room for, because the sandbox's files end with the test.
func saveLogs(tb testing.TB, n *node.Node) error {
	tb.Helper()
	dir := filepath.Join(Bin(tb), "results")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	file, err := os.CreateTemp(dir, url.PathEscape(tb.Name())+"-*.log")
	if err != nil {
		return err
	}
	n.DumpLogs(file, 10_000)
	tb.Logf("the node's logs are in %s", file.Name())
	return file.Close()
}

// Bin returns the directory of the release builds.
func Bin(tb testing.TB) string {
	tb.Helper()
	bin := repo.Path("bin")
	return bin
}

// LinkBin fills dir with symlinks to the release builds. For the names in others, it links to the given paths
// instead.
func LinkBin(tb testing.TB, dir string, others map[string]string) {
	tb.Helper()
	entries, err := os.ReadDir(Bin(tb))
	if err != nil {
		tb.Fatal(err)
	}
	for _, entry := range entries {
		target := cmp.Or(others[entry.Name()], filepath.Join(Bin(tb), entry.Name()))
		if err := os.Symlink(target, filepath.Join(dir, entry.Name())); err != nil {
			tb.Fatal(err)
		}
	}
}

// scratchOwners holds the tests that have called Scratch.
var scratchOwners sync.Map //nolint:gochecknoglobals // The runs of -count share only the process.

// Scratch creates and returns a directory for the test. It is on the sandbox's tmpfs, so it is removed even if the
// test is killed.
func Scratch(tb testing.TB) string {
	tb.Helper()
	dir := filepath.Join("/run/test", strings.ReplaceAll(tb.Name(), "/", "-"))
	if _, known := scratchOwners.LoadOrStore(tb, true); !known {
		// With -count, an earlier run of the test has used the same name.
		if err := os.RemoveAll(dir); err != nil {
			tb.Fatal(err)
		}
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		tb.Fatal(err)
	}
	return dir
}

// AddPod adds a pod and fails the test if ADD fails.
func AddPod(tb testing.TB, n *node.Node, spec node.PodSpec) *node.Pod {
	tb.Helper()
	p, err := n.AddPod(tb.Context(), spec)
	if err != nil {
		tb.Fatal(err)
	}
	return p
}

// Eventually is wait.Within.
func Eventually(tb testing.TB, limit time.Duration, check func() string) {
	tb.Helper()
	wait.Within(tb, limit, check)
}
