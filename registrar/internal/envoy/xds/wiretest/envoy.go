package wiretest

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/module"
	meshresource "github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// startTimeout limits how long a test waits for a response or for data on a connection.
const startTimeout = 2 * time.Minute

// Envoy is a running Envoy process.
type Envoy struct {
	// PID is the process ID.
	PID int
	// AdminSocket is the path of its admin interface.
	AdminSocket string
	admin       *http.Client
	log         *limitedBuffer
	tb          testing.TB
}

// EnvoyConfig holds the settings for starting Envoy.
type EnvoyConfig struct {
	// Bootstrap is the configuration.
	Bootstrap []byte
	// AdminSocket is the path of the admin interface in that configuration.
	AdminSocket string
	// Args are further arguments.
	Args []string
	// CPULimit, if set, runs Envoy in a cgroup with a limit of this many cores, and lets it choose
	// its number of workers.
	CPULimit int
}

// Binary returns the path of the Envoy under test: $ENVOY, else bin/envoy of the
// repository.
func Binary(tb testing.TB) string {
	tb.Helper()
	if path := os.Getenv("ENVOY"); path != "" {
		return path
	}
	dir, err := os.Getwd()
	if err != nil {
		tb.Fatal(err)
	}
	for ; dir != "/"; dir = filepath.Dir(dir) {
		if _, err := os.Stat(filepath.Join(dir, "go.mod")); err != nil {
			continue
		}
		path := filepath.Join(dir, "bin", "envoy")
		if _, err := os.Stat(path); err != nil {
			tb.Fatalf("no Envoy binary: %v; put one at bin/envoy or set ENVOY", err)
		}
		return path
	}
	tb.Fatal("not inside the repository, and ENVOY is not set")
	return ""
}

// writeConfig writes a configuration and the module into a directory of the test, and returns the configuration's path.
// That copy of the module replaces the default path, which belongs to the machine.
func writeConfig(tb testing.TB, config []byte) string {
	tb.Helper()
	dir := tb.TempDir()
	path, library := filepath.Join(dir, "bootstrap.json"), filepath.Join(dir, "module.so")
	if err := module.Write(library); err != nil {
		tb.Fatal(err)
	}
	if err := os.WriteFile(path, bytes.ReplaceAll(config, []byte(meshresource.DefaultModulePath), []byte(library)), 0o600); err != nil {
		tb.Fatal(err)
	}
	return path
}

// StartEnvoy starts Envoy in the node's namespace and returns when its admin interface responds. Envoy is
// stopped when the test finishes. If the test failed, its log is printed.
func (l *Lab) StartEnvoy(c EnvoyConfig) *Envoy {
	tb := l.tb
	tb.Helper()
	path := writeConfig(tb, c.Bootstrap)
	args := append([]string{
		Binary(tb), "-c", path, "--log-level", "warning", "--disable-hot-restart", "--drain-strategy", "immediate",
	}, c.Args...)
	defaults := [][2]string{{"--drain-time-s", "10"}}
	if c.CPULimit > 0 {
		// Envoy reads its limit at startup, so the process must join the cgroup first.
		args = append([]string{"sh", "-c", `echo $$ > "$0" && exec "$@"`, newCPUCgroup(tb, c.CPULimit)}, args...)
	} else {
		defaults = append(defaults, [2]string{"--concurrency", "2"})
	}
	for _, byDefault := range defaults {
		if !slices.Contains(c.Args, byDefault[0]) {
			args = append(args, byDefault[:]...)
		}
	}
	e := &Envoy{log: new(limitedBuffer), tb: tb, AdminSocket: c.AdminSocket, admin: unixClient(c.AdminSocket)}
	cmd := exec.CommandContext(context.Background(), args[0], args[1:]...) //nolint:gosec // the binary under test
	cmd.Stdout, cmd.Stderr = e.log, e.log
	exited, err := l.Node.Spawn(cmd)
	if err != nil {
		tb.Fatalf("start Envoy: %v", err)
	}
	e.PID = cmd.Process.Pid
	tb.Cleanup(func() {
		_ = cmd.Process.Kill()
		if err := <-exited; err == nil || !strings.Contains(err.Error(), "killed") {
			tb.Errorf("Envoy ended by itself: %v", err)
		}
		if tb.Failed() {
			tb.Logf("Envoy's log:\n%s", e.log)
		}
	})
	e.Eventually("Envoy's admin interface answers", func() bool {
		_, err := e.getAdmin("/ready")
		return err == nil
	})
	return e
}

// AwaitWorkers waits until Envoy has started its workers. It acknowledges its first
// listeners shortly before that, when they still refuse connections.
func (e *Envoy) AwaitWorkers() {
	e.tb.Helper()
	e.Eventually("Envoy's workers have started", func() bool { return e.Stat("listener_manager.workers_started") == 1 })
}

// Pause stops every thread of Envoy until the returned function is called.
func (e *Envoy) Pause() (resume func()) {
	e.tb.Helper()
	signal := func(s unix.Signal) {
		if err := unix.Kill(e.PID, s); err != nil {
			e.tb.Fatal(err)
		}
	}
	signal(unix.SIGSTOP)
	wait.Stopped(e.PID)
	return func() { signal(unix.SIGCONT) }
}

// Eventually polls until the condition holds and fails the test if it does not in
// time.
func (e *Envoy) Eventually(what string, condition func() bool) {
	e.tb.Helper()
	Eventually(e.tb, what, condition)
}

// Eventually is wait.Until.
func Eventually(tb testing.TB, what string, condition func() bool) {
	tb.Helper()
	wait.Until(tb, what, condition)
}

// Stat returns one counter or gauge, or 0 if Envoy does not have it.
func (e *Envoy) Stat(name string) int64 {
	e.tb.Helper()
	return e.Stats("^" + regexp.QuoteMeta(name) + "$")[name]
}

// Stats returns the counters and gauges whose names match the expression.
func (e *Envoy) Stats(filter string) map[string]int64 {
	e.tb.Helper()
	body := e.Get("/stats?format=json&type=All&filter=" + queryEscape(filter))
	var parsed struct {
		Stats []struct {
			Name  string
			Value json.RawMessage
		}
	}
	if err := json.Unmarshal([]byte(body), &parsed); err != nil {
		e.tb.Fatalf("stats %s: %v", filter, err)
	}
	out := make(map[string]int64)
	for _, s := range parsed.Stats {
		// Text readouts and histograms have no number here.
		if n, err := strconv.ParseInt(string(s.Value), 10, 64); err == nil {
			out[s.Name] = n
		}
	}
	return out
}

// Get returns the response of an admin path.
func (e *Envoy) Get(path string) string {
	e.tb.Helper()
	body, err := e.getAdmin(path)
	if err != nil {
		e.tb.Fatalf("admin %s: %v", path, err)
	}
	return body
}

func (e *Envoy) getAdmin(path string) (string, error) {
	request, err := http.NewRequestWithContext(context.Background(), http.MethodGet, "http://admin"+path, nil)
	if err != nil {
		return "", err
	}
	response, err := e.admin.Do(request)
	if err != nil {
		return "", err
	}
	defer func() { _ = response.Body.Close() }()
	body, err := io.ReadAll(response.Body)
	if err == nil && response.StatusCode >= 500 && path != "/ready" {
		err = fmt.Errorf("%s: %s", response.Status, body)
	}
	return string(body), err
}

// Log returns what Envoy has printed.
func (e *Envoy) Log() string { return e.log.String() }

// RSS returns the process's resident memory in bytes.
func (e *Envoy) RSS() int64 {
	e.tb.Helper()
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/statm", e.PID))
	if err != nil {
		e.tb.Fatal(err)
	}
	var size, resident int64
	if _, err := fmt.Sscan(string(data), &size, &resident); err != nil {
		e.tb.Fatal(err)
	}
	return resident * int64(os.Getpagesize())
}

// CPU returns the CPU time that the process has used, in steps of 10 ms.
func (e *Envoy) CPU() time.Duration {
	e.tb.Helper()
	// This is the clock of clock_getcpuclockid(3). It counts nanoseconds, while /proc counts steps of 10 ms.
	const schedulerClock = 2
	var now unix.Timespec
	if err := unix.ClockGettime(int32(^e.PID<<3|schedulerClock), &now); err != nil {
		e.tb.Fatal(err)
	}
	return time.Duration(now.Nano())
}

// ValidateConfig runs `envoy --mode validate` on a configuration.
func ValidateConfig(tb testing.TB, config []byte) (string, error) {
	tb.Helper()
	path := writeConfig(tb, config)
	cmd := exec.CommandContext(tb.Context(), Binary(tb), "--mode", "validate", "--log-level", "warning", "-c", path) //nolint:gosec // the binary under test
	out, err := cmd.CombinedOutput()
	// With a shared statistics scope, Envoy 1.40 crashes when it exits after a validation. It has accepted the
	// configuration by then.
	if strings.Contains(string(out), "configuration '"+path+"' OK") {
		err = nil
	}
	return string(out), err
}

func unixClient(socket string) *http.Client {
	return &http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{
		// Like the registrar's commands, each request needs a new connection.
		DisableKeepAlives: true,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			var d net.Dialer
			return d.DialContext(ctx, "unix", socket)
		},
	}}
}

func queryEscape(s string) string {
	return strings.NewReplacer("%", "%25", "+", "%2B", "|", "%7C", "^", "%5E", `\`, "%5C", " ", "%20", "&", "%26", "#", "%23", "[", "%5B", "]", "%5D").Replace(s)
}
