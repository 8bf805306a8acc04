package node

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Process is a process of the node or of a pod. It can be restarted after it exits, and then appends to the same
// log. It is safe for concurrent use.
type Process struct {
	// Name is also the name of the log file.
	Name string
	// LogPath is the file with its standard output and standard error.
	LogPath string

	argv []string
	env  []string // nil: the harness's own

	mu  sync.Mutex
	run *processRun // guarded by mu; the latest run, nil before the first start
}

// processRun is one run of a process.
type processRun struct {
	cmd  *exec.Cmd
	done chan struct{} // closed after err is set
	err  error
}

// Start starts the program. It fails if the program is already running.
func (p *Process) Start() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.run != nil && !p.run.hasExited() {
		return fmt.Errorf("start %s: it is already running", p.Name)
	}
	log, err := os.OpenFile(p.LogPath, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o644)
	if err != nil {
		return fmt.Errorf("open the log of %s: %w", p.Name, err)
	}
	defer log.Close()                             // the program has its own descriptor
	cmd := exec.Command(p.argv[0], p.argv[1:]...) //nolint:noctx // lives until Stop or Kill
	cmd.Env = p.env
	cmd.Stdout, cmd.Stderr = log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", p.Name, err)
	}
	run := &processRun{cmd: cmd, done: make(chan struct{})}
	p.run = run
	go func() {
		run.err = cmd.Wait()
		close(run.done)
	}()
	return nil
}

// AppendArgs adds arguments for the next start.
func (p *Process) AppendArgs(args ...string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.argv = append(p.argv, args...)
}

// SetFlag replaces the argument name=value for the next start. An empty value removes it, for a program that does not
// know the flag.
func (p *Process) SetFlag(name, value string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.argv = slices.DeleteFunc(slices.Clone(p.argv), func(arg string) bool { return strings.HasPrefix(arg, name+"=") })
	if value != "" {
		p.argv = append(p.argv, name+"="+value)
	}
}

func (r *processRun) hasExited() bool {
	select {
	case <-r.done:
		return true
	default:
		return false
	}
}

// latestRun returns the latest run, nil before the first.
func (p *Process) latestRun() *processRun {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.run
}

// Running reports whether the program is running.
func (p *Process) Running() bool {
	run := p.latestRun()
	return run != nil && !run.hasExited()
}

// Pid returns the process ID inside the sandbox, 0 if the program is not running.
func (p *Process) Pid() int {
	if run := p.latestRun(); run != nil && !run.hasExited() {
		return run.cmd.Process.Pid
	}
	return 0
}

// Signal sends a signal to the process. It is not an error if the process has exited. After SIGSTOP it waits until
// every thread has stopped.
func (p *Process) Signal(signal syscall.Signal) error {
	pid := p.Pid()
	if err := p.sendSignal(pid, signal); err != nil || pid == 0 || signal != syscall.SIGSTOP {
		return err
	}
	wait.Stopped(pid)
	return nil
}

func (p *Process) sendSignal(pid int, signal syscall.Signal) error {
	if pid == 0 {
		return nil
	}
	if err := syscall.Kill(pid, signal); err != nil && !errors.Is(err, syscall.ESRCH) {
		return fmt.Errorf("signal %s: %w", p.Name, err)
	}
	return nil
}

// Stop sends SIGTERM and waits for the process to exit. If ctx is canceled first, it sends SIGKILL and returns an
// error. It does nothing if the process is not running.
func (p *Process) Stop(ctx context.Context) error {
	if err := p.Signal(syscall.SIGTERM); err != nil {
		return err
	}
	run := p.latestRun()
	if run == nil {
		return nil
	}
	select {
	case <-run.done:
		return nil
	case <-ctx.Done():
		return errors.Join(fmt.Errorf("stop %s: it did not exit after SIGTERM: %w", p.Name, ctx.Err()), p.Kill())
	}
}

// Kill sends SIGKILL to the process group, and waits for the process to exit.
func (p *Process) Kill() error {
	if err := p.sendSignal(-p.Pid(), syscall.SIGKILL); err != nil {
		return err
	}
	if run := p.latestRun(); run != nil {
		<-run.done
	}
	return nil
}

// Log returns everything that the program has written.
func (p *Process) Log() string {
	content, err := os.ReadFile(p.LogPath)
	if err != nil {
		return err.Error()
	}
	return string(content)
}

// LogTail returns the last lines that the program has written.
func (p *Process) LogTail(lines int) string {
	all := strings.Split(strings.TrimRight(p.Log(), "\n"), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// pollInterval is the interval between checks of a condition without an event.
const pollInterval = 20 * time.Millisecond

// pollUntil polls check until it succeeds. If ctx is canceled, it returns check's last error. It fails immediately
// if a process in needs exits.
func pollUntil(ctx context.Context, what string, check func(context.Context) error, needs ...*Process) error {
	ticker := time.NewTicker(pollInterval)
	defer ticker.Stop()
	for {
		err := check(ctx)
		if err == nil {
			return nil
		}
		for _, p := range needs {
			if run := p.latestRun(); run == nil || run.hasExited() {
				return fmt.Errorf("wait for %s: %s is not running; its log ends with:\n%s", what, p.Name, p.LogTail(20))
			}
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("wait for %s: %w (last: %w)", what, context.Cause(ctx), err)
		case <-ticker.C:
		}
	}
}

// runCommand runs a command to completion and returns its standard output. An error includes the command's name,
// exit status and standard error.
func runCommand(ctx context.Context, argv ...string) (string, error) {
	stdout, stderr, err := captureOutput(ctx, nil, argv)
	if err != nil {
		return stdout, fmt.Errorf("%s: %w: %s", filepath.Base(argv[0]), err, stderr)
	}
	return stdout, nil
}

// captureOutput runs a command to completion. If env is nil, the command inherits the harness's environment.
func captureOutput(ctx context.Context, env, argv []string) (stdout, stderr string, err error) {
	cmd := exec.CommandContext(ctx, argv[0], argv[1:]...)
	cmd.Env = env
	// A grandchild that keeps the pipes open must not block the caller.
	cmd.WaitDelay = 10 * time.Second // a program that was forked at the same time may also keep them open for a moment
	var out, errOut bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &errOut
	err = cmd.Run()
	return out.String(), strings.TrimSpace(errOut.String()), err
}
