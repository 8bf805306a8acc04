package quickstart

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	labDir = "/tmp/portolan-quickstart"
	// commandTimeout limits the pages' loops, which wait forever.
	commandTimeout = 3 * time.Minute
	// buildTimeout is for the commands that start with make.
	buildTimeout = 30 * time.Minute
)

// reader types commands in the repository's root. Each script has its own shell, and inherits the functions that
// earlier scripts have defined.
type reader struct{ functions string }

// newReader also removes the lab at the end of a test that has failed halfway.
func newReader(t *testing.T) reader {
	t.Helper()
	r := reader{filepath.Join(t.TempDir(), "functions")}
	if err := os.WriteFile(r.functions, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if out, err := r.newCommand(context.WithoutCancel(t.Context()), "make lab-down").CombinedOutput(); err != nil {
			t.Errorf("make lab-down: %v\n%s", err, out)
		}
	})
	return r
}

// newCommand runs a script in its own process group, as a terminal does.
func (r reader) newCommand(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", `. "$FUNCTIONS"`+"\n"+script)
	cmd.Dir = repo.Path(".")
	cmd.Env = append(os.Environ(), "LAB="+labDir, "FUNCTIONS="+r.functions)
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 5 * time.Second
	return cmd
}

// run runs a script, and fails the test unless its output matches the patterns in order.
func (r reader) run(t *testing.T, script string, patterns ...string) string {
	t.Helper()
	timeout := commandTimeout
	if strings.HasPrefix(script, "make ") {
		timeout = buildTimeout
	}
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	out, err := r.newCommand(ctx, script+"\n"+`declare -f > "$FUNCTIONS"`).CombinedOutput()
	if err != nil {
		t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	wantPatterns(t, string(out), patterns...)
	return string(out)
}

func wantPatterns(t *testing.T, out string, patterns ...string) {
	t.Helper()
	if want := strings.Join(patterns, "(?s:.*)"); !regexp.MustCompile(want).MatchString(out) {
		t.Fatalf("the output does not match %s:\n%s", want, out)
	}
}

// runStep runs a step, and compares its output with the page's sample. The log has the output, for updating the page.
func (r reader) runStep(t *testing.T, s step) string {
	t.Helper()
	out := r.run(t, s.script)
	t.Logf("%s\n%s", s.script, out)
	if missing := s.listMissingLines(out); len(missing) > 0 {
		t.Errorf("%s: the output lacks these lines of the page:\n%s", s.heading, strings.Join(missing, ""))
	}
	return out
}

// runSection runs the remaining steps of the page's next section, and returns their output.
func (r reader) runSection(t *testing.T, d *document, heading string) string {
	t.Helper()
	var out strings.Builder
	out.WriteString(r.runStep(t, d.take(t, heading)))
	for d.isAt(heading) {
		out.WriteString(r.runStep(t, d.take(t, heading)))
	}
	return out.String()
}

// terminal is a script that runs until Ctrl-C.
type terminal struct {
	cmd *exec.Cmd
	log string
}

func (r reader) openTerminal(t *testing.T, script string) terminal {
	t.Helper()
	log, err := os.Create(filepath.Join(t.TempDir(), "output"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = log.Close() }()
	cmd := r.newCommand(t.Context(), script)
	cmd.Stdout, cmd.Stderr = log, log
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the test's context has killed it
	return terminal{cmd, log.Name()}
}

func (m terminal) readOutput(t *testing.T) string {
	t.Helper()
	out, err := os.ReadFile(m.log)
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

// awaitOutput returns the first text that matches the pattern.
func (m terminal) awaitOutput(t *testing.T, pattern string) string {
	t.Helper()
	return wait.Output(t, commandTimeout, func() string { return m.readOutput(t) }, pattern)
}

// interrupt presses Ctrl-C, after which the script must succeed.
func (m terminal) interrupt(t *testing.T) {
	t.Helper()
	if err := syscall.Kill(-m.cmd.Process.Pid, syscall.SIGINT); err != nil {
		t.Fatal(err)
	}
	if err := m.cmd.Wait(); err != nil {
		t.Errorf("after Ctrl-C: %v\n%s", err, m.readOutput(t))
	}
}
