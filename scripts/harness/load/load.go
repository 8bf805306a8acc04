package load

import (
	"context"
	"io"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	// stopTimeout limits the wait for a client to exit. A passing test never reaches it.
	stopTimeout = 3 * time.Minute
	// pipeTimeout limits the wait for a child process that has inherited the output of a killed command.
	pipeTimeout = 10 * time.Second
)

// Pod is a pod in which a load can run.
type Pod interface {
	// PodName returns the name that identifies the pod in messages.
	PodName() string
	// PodserverCommand returns a command that runs podserver in the pod, and passes standard input to it.
	PodserverCommand(ctx context.Context, args ...string) *exec.Cmd
}

// Load is a running client. It is killed when the test ends.
type Load struct {
	name           string
	cmd            *exec.Cmd
	stdin          io.Closer
	stdout, stderr buffer
	exited         chan struct{} // closed after err is set
	err            error
}

// Get starts `podserver get`, which counts the responses to HTTP requests and reports them when it exits. It runs until
// Stop, unless args limit it with -n or -duration. Stop then waits for it to finish.
func Get(tb testing.TB, from Pod, args ...string) *Load {
	tb.Helper()
	command := []string{"get"}
	if !slices.ContainsFunc(args, isLimitFlag) {
		command = append(command, "-until-eof")
	}
	return startInPod(tb, from, append(command, args...))
}

func isLimitFlag(arg string) bool {
	name, _, _ := strings.Cut(arg, "=")
	return name == "-n" || name == "-duration"
}

// Call starts `podserver call`, which calls HTTP, gRPC and raw TCP targets at a steady rate until Stop. It never retries,
// and reports each call while it runs.
func Call(tb testing.TB, from Pod, targets ...string) *Load {
	tb.Helper()
	return startInPod(tb, from, append([]string{"call"}, targets...))
}

func startInPod(tb testing.TB, from Pod, args []string) *Load {
	tb.Helper()
	// The test's context is canceled before its cleanup functions run, and these may still want to stop the load.
	cmd := from.PodserverCommand(context.WithoutCancel(tb.Context()), args...)
	return Start(tb, from.PodName()+": "+strings.Join(args, " "), cmd)
}

// Start starts any command that prints the output of `podserver get` or `podserver call`. The command must exit by
// itself, or when its standard input is closed.
func Start(tb testing.TB, name string, cmd *exec.Cmd) *Load {
	tb.Helper()
	l := &Load{name: name, cmd: cmd, exited: make(chan struct{})}
	cmd.Stdout, cmd.Stderr, cmd.WaitDelay = &l.stdout, &l.stderr, pipeTimeout
	var err error
	if l.stdin, err = cmd.StdinPipe(); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		tb.Fatalf("%s: %v", name, err)
	}
	go func() {
		l.err = cmd.Wait()
		close(l.exited)
	}()
	tb.Cleanup(func() {
		defer l.kill()
		if tb.Failed() && l.Running() && l.stdout.countLines() > 0 {
			tb.Logf("%s: got %v so far", name, l.Read(tb).Answers)
		}
	})
	return l
}

func (l *Load) kill() {
	_ = l.stdin.Close()      // killing kubectl or nsenter does not reach the client
	_ = l.cmd.Process.Kill() // fails only if the process has already exited
	<-l.exited
}

// Running reports whether the client has not exited yet.
func (l *Load) Running() bool {
	select {
	case <-l.exited:
		return false
	default:
		return true
	}
}

// Read returns what the client has reported so far.
func (l *Load) Read(tb testing.TB) Result {
	tb.Helper()
	isRunning := l.Running()
	printed := l.stdout.String()
	if isRunning {
		printed = printed[:strings.LastIndexByte(printed, '\n')+1] // the last line may be incomplete
	}
	result, err := parseResult(l.name, printed)
	if err != nil {
		tb.Fatalf("%s: %v", l.name, err)
	}
	return result
}

// AwaitCalls waits until `podserver call` has reported this many more calls.
func (l *Load) AwaitCalls(tb testing.TB, more int) {
	tb.Helper()
	want := l.stdout.countLines() + more
	wait.Until(tb, "calls of "+l.name, func() bool {
		isRunning := l.Running()
		isDone := l.stdout.countLines() >= want
		if !isDone && !isRunning {
			tb.Fatalf("%s: exited early (%v): %s", l.name, l.err, &l.stderr)
		}
		return isDone
	})
}

// Stop lets the calls in flight finish, and fails the test unless the result is as wanted.
func (l *Load) Stop(tb testing.TB, want Want) Result {
	tb.Helper()
	_ = l.stdin.Close()
	select {
	case <-l.exited:
	case <-time.After(stopTimeout):
		l.kill()
	}
	if l.err != nil {
		tb.Fatalf("%s: %v: %s", l.name, l.err, &l.stderr)
	}
	result := l.Read(tb)
	tb.Logf("%s: %s", l.name, result)
	result.Check(tb, want)
	return result
}

// Group is several loads with the same expectations.
type Group []*Load

// AwaitCalls waits for this many more calls of each load.
func (g Group) AwaitCalls(tb testing.TB, more int) {
	tb.Helper()
	for _, l := range g {
		l.AwaitCalls(tb, more)
	}
}

// Stop stops the loads in order, checks each separately, and returns the sum of their results.
func (g Group) Stop(tb testing.TB, want Want) Result {
	tb.Helper()
	total := newResult("all loads")
	for _, l := range g {
		result := l.Stop(tb, want)
		total.addTally(result.Tally)
		total.Calls = append(total.Calls, result.Calls...)
	}
	return total
}
