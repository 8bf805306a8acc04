// Package quickstart tests the commands of docs/start/quickstart.md, unchanged, in a separate lab.
package quickstart

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Run in order, the page's commands show the client's identity after the label is set, split requests by a route
// whose CRDs arrive after the mesh, and get a response from each port and the 503 that the page describes. The plugin's
// commands work, and the console is reachable from outside the lab until Ctrl-C.
func TestQuickStart(t *testing.T) {
	browsed := false
	out := runPage(t, func(address string) {
		browsed = true
		t.Run("console", func(t *testing.T) { checkConsole(t, address) })
		t.Run("top", checkTopWithFailures)
	})
	if !browsed {
		t.Error("the page does not start the console")
	}
	rest := strings.ReplaceAll(out, `": `, `":`)
	for _, want := range []string{
		`"200 stock-[a-z0-9-]+:8080":1`,
		`URI=spiffe://[a-z.]+/ns/shop/sa/checkout`,
		`"200 stock-[a-z0-9-]+:8080":\d,\s*"200 stock-[a-z0-9-]+:8080":\d`,
		`shop/stock +\S+ +yes`,
		`"requests":1000,[^}]*"200 stock-v2-[a-z0-9-]+:8080":([5-9]\d|1[0-4]\d)\b`, // five standard deviations
		`"200 payments-[a-z0-9-]+:8080":1`,
		`"pod":"payments-[a-z0-9-]+".*"port":9090`,
		`"banner":"hello from payments-[a-z0-9-]+ port 5432","echo":"hello"`,
		`"200 orders-[a-z0-9-]+:8081":1`,
		`"503":1`,
		`\npayments +8080 +http +2/2 +[0-9.]+ `, // the requests in the background may start late
		`\n\d+ passed`,                          // a failed check would have stopped the script
		`reaches .*payments`,
		`7777(?s:.*)\nexit status 2\n`,
	} {
		at := regexp.MustCompile(want).FindStringIndex(rest)
		if at == nil {
			t.Fatalf("the output %s is missing or out of order in\n%s", want, out)
		}
		rest = rest[at[1]:]
	}
}

// consolePattern matches the line with which the console starts.
const consolePattern = `^(http://127\.0\.0\.1:\d+/)`

// newCommand returns a command that uses this test's lab.
func newCommand(ctx context.Context, program string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, program, args...)
	cmd.Dir = repo.Path(".")
	cmd.Env = append(os.Environ(), "LAB=/tmp/portolan-quickstart")
	return cmd
}

// runPage runs the page's commands and returns their output. When the console has started, it calls browse, and then
// presses Ctrl-C.
func runPage(t *testing.T, browse func(address string)) string {
	t.Helper()
	script, err := page.Script(repo.Path("docs/start/quickstart.md"), "")
	if err != nil {
		t.Fatal(err)
	}
	const down = "trap 'make lab-down' EXIT\n" // also when a block fails
	cmd := newCommand(t.Context(), "bash", "-euo", "pipefail", "-c", down+script)
	pipe, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	cmd.Stderr = cmd.Stdout
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	console := regexp.MustCompile(consolePattern)
	for lines := bufio.NewScanner(pipe); lines.Scan(); {
		out.WriteString(lines.Text() + "\n")
		if match := console.FindStringSubmatch(lines.Text()); match != nil {
			browse(match[1])
			interruptPlugin(t, cmd.Process.Pid)
		}
	}
	if err := cmd.Wait(); err != nil {
		t.Fatalf("%v\n%s", err, &out)
	}
	return out.String()
}

// interruptPlugin sends SIGINT to the plugin that a shell runs. Without job control, the shell's process group also
// contains the lab.
func interruptPlugin(t *testing.T, shell int) {
	t.Helper()
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", shell))
	if err != nil {
		t.Fatal(err)
	}
	for child := range strings.FieldsSeq(string(children)) {
		pid, _ := strconv.Atoi(child)
		if command, _ := os.ReadFile("/proc/" + child + "/cmdline"); pid > 0 && strings.HasPrefix(string(command), "kubectl-portolan") {
			if err := syscall.Kill(pid, syscall.SIGINT); err != nil {
				t.Fatal(err)
			}
			return
		}
	}
	t.Error("the console has exited by itself")
}

// checkConsole waits until the console lists the page's services.
func checkConsole(t *testing.T, address string) {
	t.Helper()
	wait.Within(t, time.Minute, func() string {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, address, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return err.Error()
		}
		defer func() { _ = resp.Body.Close() }()
		if body, err := io.ReadAll(resp.Body); err != nil || resp.StatusCode != http.StatusOK || !strings.Contains(string(body), "payments") {
			return fmt.Sprintf("%s, %v:\n%s", resp.Status, err, body)
		}
		return ""
	})
}

// checkTopWithFailures makes every request to one port fail, and waits until top shows the caller, the reason and the
// latency.
func checkTopWithFailures(t *testing.T) {
	lab := repo.Path("scripts/lab/lab.sh")
	ctx, stop := context.WithTimeout(t.Context(), 2*time.Minute)
	defer stop()
	load := newCommand(ctx, lab, "kubectl", "exec", "client", "--", "/usr/local/bin/podserver", "get", "-rate=10", "-duration=2m", "http://orders.aether.internal/status/503")
	watch := newCommand(ctx, lab, "kubectl", "portolan", "top", "orders:8080", "--watch", "--interval=1s")
	tables, err := watch.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	watch.Stderr = watch.Stdout
	for _, cmd := range []*exec.Cmd{load, watch} {
		if err := cmd.Start(); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = cmd.Wait() }) // stop has killed it
	}
	want := regexp.MustCompile(`^orders +8080 +http +default/client +[0-9.]+ +100\.0 +0\.0( +<?[0-9.]+){3} +- +failed: the application returned an error \(503\)$`)
	var out strings.Builder
	for lines := bufio.NewScanner(tables); lines.Scan(); {
		if want.MatchString(lines.Text()) {
			return
		}
		out.WriteString(lines.Text() + "\n")
	}
	t.Errorf("no row matches %s:\n%s", want, &out)
}
