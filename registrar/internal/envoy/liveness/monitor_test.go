package liveness

import (
	"bufio"
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// behaviorEnv makes the test binary a server that handles its connections on the main thread, as Envoy's admin interface does.
const behaviorEnv = "PORTOLAN_TEST_BEHAVIOR"

func init() { runtime.LockOSThread() } //nolint:gochecknoinits // only init can keep TestMain on the main thread

func TestMain(m *testing.M) {
	if behavior := os.Getenv(behaviorEnv); behavior != "" {
		serve(behavior, os.Args[1])
	}
	os.Exit(m.Run())
}

// serve prints a line when it listens, and for each connection that it has handled.
func serve(behavior, path string) {
	listener, err := net.Listen("unix", path)
	for err == nil {
		fmt.Fprintln(os.Stdout, "ready")
		var conn net.Conn
		if conn, err = listener.Accept(); err != nil {
			break
		}
		switch behavior {
		case "sleeps":
			time.Sleep(time.Hour)
		case "spins":
			for start := time.Now(); time.Since(start) < time.Minute; {
				runtime.KeepAlive(start)
			}
		case "drains":
			_, _ = conn.Write([]byte("HTTP/1.1 503 Service Unavailable\r\n\r\nDRAINING\n"))
		}
		_ = conn.Close()
	}
	os.Exit(1)
}

func startServer(t *testing.T, behavior string) (server *exec.Cmd, lines *bufio.Scanner, socket string) {
	t.Helper()
	socket = filepath.Join(t.TempDir(), "s")
	server = exec.CommandContext(wait.Context(t), "/proc/self/exe", socket)
	server.Env = append(os.Environ(), behaviorEnv+"="+behavior)
	out, err := server.StdoutPipe()
	if err == nil {
		err = server.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = server.Process.Kill(), server.Wait() })
	if lines = bufio.NewScanner(out); !lines.Scan() {
		t.Fatal("the server did not start")
	}
	return server, lines, socket
}

// startMonitor returns a function that stops the monitor, and returns its log.
func startMonitor(t *testing.T, socket string, timeout time.Duration) (stop func() string) {
	t.Helper()
	var log strings.Builder
	var running sync.WaitGroup
	ctx, cancel := context.WithCancel(t.Context())
	running.Go(func() {
		Monitor{AdminSocket: socket, Timeout: timeout, Log: slog.New(slog.NewTextHandler(&log, nil))}.Run(ctx)
	})
	return func() string {
		cancel()
		running.Wait()
		return log.String()
	}
}

// A main thread that is stopped, blocked or in a loop gets its process killed.
func TestKillsHungProcess(t *testing.T) {
	t.Parallel()
	for _, behavior := range []string{"stopped", "sleeps", "spins"} {
		t.Run(behavior, func(t *testing.T) {
			t.Parallel()
			server, _, socket := startServer(t, behavior)
			if behavior == "stopped" {
				if err := server.Process.Signal(syscall.SIGSTOP); err != nil {
					t.Fatal(err)
				}
			}
			stop := startMonitor(t, socket, 200*time.Millisecond)
			err := server.Wait()
			if log := stop(); server.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL || !strings.Contains(log, "killed a hung Envoy") {
				t.Errorf("the server ended with %v, and the log is %q", err, log)
			}
		})
	}
}

// A process that responds with an error, or only closes the connection, is probed for longer than the timeout.
func TestSparesRespondingProcess(t *testing.T) {
	t.Parallel()
	for _, behavior := range []string{"drains", "closes"} {
		t.Run(behavior, func(t *testing.T) {
			t.Parallel()
			_, lines, socket := startServer(t, behavior)
			stop := startMonitor(t, socket, 3*time.Second)
			for probes := 0; probes <= probesPerTimeout+1; probes++ {
				if !lines.Scan() {
					t.Errorf("the server exited after %d probes", probes)
					break
				}
			}
			if log := stop(); log != "" {
				t.Errorf("the log is %q", log)
			}
		})
	}
}

// Waiting for a CPU or for the disk is no hang.
func TestHangClock(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		state       string
		used, wants time.Duration
	}{
		{"S", 0, time.Second},
		{"T", 0, time.Second},
		{"", 0, time.Second},
		{"R", time.Second, time.Second},
		{"R", tick, tick},
		{"R", 0, 0},
		{"D", 0, 0},
	} {
		var c hangClock
		c.add(threadSample{state: "R", cpu: time.Hour}, time.Second)
		if c.add(threadSample{state: tt.state, cpu: time.Hour + tt.used}, time.Second); c.elapsed != tt.wants {
			t.Errorf("a second in the state %q with %s of CPU time counts as %s, want %s", tt.state, tt.used, c.elapsed, tt.wants)
		}
	}
}

// A thread's name cannot shift the fields, and no text yields a negative time.
func FuzzParseStat(f *testing.F) {
	f.Add("wrk:worker_0")
	f.Add("a) S 1 (b")
	f.Fuzz(func(t *testing.T, text string) {
		if got := parseStat("7 (" + text + ") R 1 7 7 0 -1 4194304 90 0 0 0 120 30 0 0 20"); got != (threadSample{"R", 1500 * time.Millisecond}) {
			t.Errorf("the name %q gives %+v", text, got)
		}
		if got := parseStat(text); got.cpu < 0 {
			t.Errorf("%q gives %+v", text, got)
		}
	})
}
