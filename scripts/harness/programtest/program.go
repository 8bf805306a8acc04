// Package programtest runs the real servers that tests need, each on its own address. Only
// tests and the packages that start such a server import it.
package programtest

import (
	"crypto/rand"
	"errors"
	"net"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Program is a running process. Only the test's goroutine may call its methods, except for Ended.
type Program struct {
	cmd     *exec.Cmd
	logFile string
	exited  chan struct{} // closed after err is set
	err     error
}

// Start starts a process that exits with the test, even if the test process is killed. Its output is appended to
// the log file.
func Start(tb testing.TB, logFile, name string, args ...string) *Program {
	tb.Helper()
	p := Launch(tb, logFile, exec.Command(name, args...)) //nolint:noctx // killed by the cleanup
	tb.Cleanup(p.Close)
	return p
}

// StartCommand is like Start for a prepared command, with a temporary log file.
func StartCommand(tb testing.TB, cmd *exec.Cmd) *Program {
	tb.Helper()
	p := Launch(tb, filepath.Join(tb.TempDir(), "log"), cmd)
	tb.Cleanup(p.Close)
	return p
}

// Launch starts a command that may outlive the test: it runs until Close is called or the test
// process exits or is killed. Its output is appended to the log file, and so is its standard error unless cmd.Stderr is set.
func Launch(tb testing.TB, logFile string, cmd *exec.Cmd) *Program {
	tb.Helper()
	log, err := os.OpenFile(logFile, os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		tb.Fatal(err)
	}
	defer log.Close() // the program has its own descriptor
	cmd.Stdout = log
	if cmd.Stderr == nil {
		cmd.Stderr = log
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	p := &Program{cmd: cmd, logFile: logFile, exited: make(chan struct{})}
	started := make(chan error)
	go func() {
		// The kernel sends the parent-death signal when the forking thread exits, so keep this thread until the
		// child has exited.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		err := cmd.Start()
		started <- err
		if err == nil {
			p.err = cmd.Wait()
			close(p.exited)
		}
	}()
	if err := <-started; err != nil {
		tb.Fatalf("start %s: %v", cmd.Path, err)
	}
	return p
}

// Pid returns the process ID.
func (p *Program) Pid() int { return p.cmd.Process.Pid }

// Close kills the process and waits for it to exit. Unlike Kill, it needs no running test.
func (p *Program) Close() {
	_ = p.cmd.Process.Kill() // fails only if the process has already exited
	<-p.exited
}

// Kill kills the process and waits for it to exit.
func (p *Program) Kill(tb testing.TB) {
	tb.Helper()
	p.Signal(tb, syscall.SIGKILL)
	<-p.exited
}

// Signal sends a signal. It is not an error if the process has exited. After SIGSTOP it waits until every thread
// has stopped.
func (p *Program) Signal(tb testing.TB, signal syscall.Signal) {
	tb.Helper()
	if err := p.cmd.Process.Signal(signal); err != nil && !errors.Is(err, os.ErrProcessDone) {
		tb.Fatalf("signal %s: %v", p.cmd.Path, err)
	}
	if signal == syscall.SIGSTOP {
		wait.Stopped(p.cmd.Process.Pid)
	}
}

// Log returns everything that the program has written to its log file.
func (p *Program) Log() string {
	data, err := os.ReadFile(p.logFile)
	if err != nil {
		return err.Error()
	}
	return string(data)
}

// Wait waits for the process to exit, and returns its error.
func (p *Program) Wait() error {
	<-p.exited
	return p.err
}

// Tail returns the last lines of a file.
func Tail(file string, lines int) string {
	data, err := os.ReadFile(file)
	if err != nil {
		return err.Error()
	}
	all := strings.Split(strings.TrimRight(string(data), "\n"), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}

// Ended returns a channel that is closed when the process has exited.
func (p *Program) Ended() <-chan struct{} { return p.exited }

// Err returns the program's error. Call it only after Ended is closed.
func (p *Program) Err() error { return p.err }

// Binary returns the path of a program that scripts/lab/build.sh has built: the value of the
// environment variable, or bin/lab/NAME. It fails the test if there is no such file.
func Binary(tb testing.TB, variable, name string) string {
	tb.Helper()
	path := os.Getenv(variable)
	if path == "" {
		path = repo.Path("bin/lab/" + name)
	}
	if _, err := os.Stat(path); err != nil {
		tb.Fatalf("no %s to test with: %v: run make test-kubernetes, which builds it, or set %s", name, err, variable)
	}
	return path
}

// FreeAddress returns a random address of 127.0.0.0/8 on which the ports are free. With
// random ports on a shared address, an outgoing connection of another process could take
// a port before the server listens.
func FreeAddress(tb testing.TB, ports ...uint16) netip.Addr {
	tb.Helper()
	for range 100 {
		raw := [4]byte{127}
		_, _ = rand.Read(raw[1:]) // never fails
		addr := netip.AddrFrom4(raw)
		if raw[3] != 0 && raw[3] != 255 && isFree(addr, ports) {
			return addr
		}
	}
	tb.Fatal("no free address in 127.0.0.0/8: is lo up?")
	return netip.Addr{}
}

func isFree(addr netip.Addr, ports []uint16) bool {
	// A child that a parallel test forks now would inherit the listener and keep the port
	// busy until it calls exec.
	syscall.ForkLock.RLock()
	defer syscall.ForkLock.RUnlock()
	for _, port := range ports {
		l, err := net.ListenTCP("tcp4", net.TCPAddrFromAddrPort(netip.AddrPortFrom(addr, port)))
		if err != nil {
			return false
		}
		_ = l.Close()
	}
	return true
}
