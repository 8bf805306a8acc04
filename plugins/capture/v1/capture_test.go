package capture_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/plugins/internal/nettest"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

// A program for the first release compiles after the migration command of docs/releases/v0.2.0.md. It
// prints what it prints with that release, and its connections arrive at the Port constants.
func TestMigratedProgram(t *testing.T) {
	t.Parallel()
	program := buildMigrated(t, "testdata/program/main.go")
	pod, world := nettest.New(t), nettest.New(t)
	netnstest.Connect(t, "eth0",
		netnstest.End{In: pod.Namespace, Addrs: []string{"10.0.0.2/24", "fd00::2/64"}},
		netnstest.End{In: world.Namespace, Addrs: []string{"10.0.0.1/24", "fd00::1/64"}})
	pod.Route(t, "eth0", "10.0.0.1")
	const want = `{[198.18.0.0/15] [198.18.0.10:5432] [25] [192.0.2.0/24] true true}
15008 portolan 1886351988 5s
198.18.0.10:5432 tcp
198.18.0.11:6379 http
missing: true false
198.18.0.10:5432 http
198.18.0.11:6379 tcp
10.0.0.1:53 dns
removed: true
`
	if diff := cmp.Diff(want, pod.Exec(t, program)); diff != "" {
		t.Errorf("output (-want +got):\n%s", diff)
	}
}

// buildMigrated applies the documented migration to a copy of source, and returns the binary.
func buildMigrated(t *testing.T, source string) string {
	t.Helper()
	page, err := os.ReadFile(repo.Path("docs/releases/v0.2.0.md"))
	if err != nil {
		t.Fatal(err)
	}
	migration := regexp.MustCompile(`(?m)^.*sed .*plugins/capture/v1.*$`).Find(page)
	if migration == nil {
		t.Fatal("docs/releases/v0.2.0.md has no migration to plugins/capture/v1")
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS(filepath.Dir(source))); err != nil {
		t.Fatal(err)
	}
	runCommand(t, dir, "sh", "-c", string(migration))
	runCommand(t, ".", "go", "build", "-trimpath", "-ldflags=-s -w", "-o", dir+"/program", filepath.Join(dir, filepath.Base(source)))
	return dir + "/program"
}

func runCommand(t *testing.T, dir, name string, args ...string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), name, args...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), "CGO_ENABLED=0")
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
}
