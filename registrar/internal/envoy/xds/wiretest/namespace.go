package wiretest

import (
	"context"
	"fmt"
	"net"
	"os/exec"
	"runtime"
	"syscall"
	"testing"

	"github.com/vishvananda/netns"

	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/nsdial"
)

// Namespace is a network namespace that is mounted at Path, the value of
// Envoy's network_namespace_filepath.
type Namespace struct {
	*netnstest.Namespace
	handle netns.NsHandle
}

// newNamespace creates a network namespace that exists until the test ends.
func newNamespace(tb testing.TB) *Namespace {
	tb.Helper()
	n := &Namespace{Namespace: netnstest.New(tb)}
	var err error
	if n.handle, err = netns.GetFromPath(n.Path); err != nil {
		tb.Fatalf("open %s: %v", n.Path, err)
	}
	tb.Cleanup(func() { _ = n.handle.Close() })
	return n
}

// Listen listens on a TCP address inside the namespace until the test ends.
func (n *Namespace) Listen(tb testing.TB, address string) net.Listener {
	tb.Helper()
	return n.Namespace.Listen(tb, net.ListenConfig{}, "tcp", address)
}

// DialContext connects from inside the namespace; address is an IP and a port.
func (n *Namespace) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	return nsdial.Dial(ctx, n.Path, network, address)
}

// Spawn starts cmd inside the namespace and returns a channel that receives its exit error. The kernel kills
// the process when the test process exits, even if the test process is killed.
func (n *Namespace) Spawn(cmd *exec.Cmd) (<-chan error, error) {
	started, exited := make(chan error, 1), make(chan error, 1)
	if cmd.SysProcAttr == nil {
		cmd.SysProcAttr = new(syscall.SysProcAttr)
	}
	// The kernel sends the signal when the thread that started the process exits, so this thread does nothing
	// but wait.
	cmd.SysProcAttr.Pdeathsig = syscall.SIGKILL
	go func() {
		runtime.LockOSThread()
		err := netns.Set(n.handle)
		if err == nil {
			err = cmd.Start()
		}
		started <- err
		if err == nil {
			exited <- cmd.Wait()
		}
	}()
	return exited, <-started
}

// Run runs a program inside the namespace and returns its output.
func (n *Namespace) Run(ctx context.Context, name string, args ...string) (string, error) {
	cmd := exec.CommandContext(ctx, name, args...)
	var out limitedBuffer
	cmd.Stdout, cmd.Stderr = &out, &out
	exited, err := n.Spawn(cmd)
	if err != nil {
		return "", fmt.Errorf("start %s: %w", name, err)
	}
	err = <-exited
	return out.String(), err
}
