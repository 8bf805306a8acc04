package capture_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// dialAndReset connects with a priority, and sends the request. The server resets the connection. The result is the
// error of the client's next read.
func dialAndReset(t *testing.T, pod *nettest.Namespace, listener net.Listener, priority int, request string) error {
	t.Helper()
	from := &net.TCPAddr{IP: listener.Addr().(*net.TCPAddr).IP, Port: 2000}
	dialer := net.Dialer{LocalAddr: from, Control: func(_, _ string, raw syscall.RawConn) (err error) {
		_ = raw.Control(func(fd uintptr) {
			err = errors.Join(unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_PRIORITY, priority), unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1))
		})
		return err
	}}
	var client net.Conn
	pod.Do(t, func() (err error) {
		client, err = dialer.DialContext(t.Context(), "tcp", listener.Addr().String())
		return err
	})
	defer abortConnection(client.(*net.TCPConn))
	wait.Limit(client)
	server, err := wait.Accept(listener)
	if err == nil {
		_, _ = io.WriteString(client, request)
		_, err = io.ReadFull(server, []byte(request))
	}
	if err != nil {
		t.Fatal(err)
	}
	_, _ = server.(*net.TCPConn).SetLinger(0), server.Close()
	_, err = client.Read(make([]byte, 1))
	return err
}

// abortConnection frees a connection's ports immediately. Closing it would not, while a parallel test's child process has
// a copy of the descriptor.
func abortConnection(conn *net.TCPConn) {
	if raw, err := conn.SyscallConn(); err == nil {
		unspecified := unix.RawSockaddr{Family: unix.AF_UNSPEC}
		_ = raw.Control(func(fd uintptr) {
			_, _, _ = unix.Syscall(unix.SYS_CONNECT, fd, uintptr(unsafe.Pointer(&unspecified)), unsafe.Sizeof(unspecified))
		})
	}
	_ = conn.Close()
}

// Only a connection on which Envoy has sent an HTTP request gets a close instead of a reset. All connections use the same
// ports, so an earlier one must leave no effect.
func TestResetBecomesClose(t *testing.T) {
	t.Parallel()
	pod, _ := newPod(t, true)
	mustApply(t, pod, dualStackConfig())
	request := strings.Repeat("x", 128)
	for _, host := range []string{"10.0.0.2", "fd00::2"} {
		listener := pod.Listen(t, net.ListenConfig{}, "tcp", net.JoinHostPort(host, "8080"))
		for i, tt := range []struct {
			priority int
			request  string
			want     error
		}{
			{capture.HTTPPriority, request, io.EOF},
			{0, request, unix.ECONNRESET},
			{capture.HTTPPriority, "", unix.ECONNRESET},
		} {
			if got := dialAndReset(t, pod, listener, tt.priority, tt.request); !errors.Is(got, tt.want) {
				t.Errorf("%s, connection %d: got %v, want %v", host, i, got, tt.want)
			}
		}
	}
}

// EnsureResponseTable restores flushed rules, and leaves complete ones alone. nft can read back its own listing.
func TestEnsureResponseTable(t *testing.T) {
	t.Parallel()
	pod, _ := newPod(t, true)
	ensure := func(flags string) string {
		t.Helper()
		if err := capture.EnsureResponseTable(pod.Path); err != nil {
			t.Fatal(err)
		}
		return pod.Exec(t, "nft", flags, "list", "table", "inet", capture.ResponseTable)
	}
	rules := ensure("-s")
	if first, second := ensure("-a"), ensure("-a"); first != second {
		t.Errorf("the rules were replaced:\n%s\n%s", first, second)
	}
	pod.Exec(t, "nft", "flush", "chain", "inet", capture.ResponseTable, "closes")
	if got := ensure("-s"); got != rules {
		t.Errorf("after a flush, got\n%s\nwant\n%s", got, rules)
	}
	saved := filepath.Join(t.TempDir(), "rules.nft")
	if err := os.WriteFile(saved, []byte("flush ruleset\n"+rules), 0o600); err != nil {
		t.Fatal(err)
	}
	pod.Exec(t, "nft", "-f", saved)
	ensure("-s")
}

// Newer kernels refuse to change packets in a namespace that belongs to a user namespace. Such a pod still gets its capture.
func TestApplyInUserNamespace(t *testing.T) {
	t.Parallel()
	owner := exec.CommandContext(t.Context(), "sleep", "infinity")
	owner.SysProcAttr = &syscall.SysProcAttr{Cloneflags: unix.CLONE_NEWUSER | unix.CLONE_NEWNET}
	if err := owner.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = owner.Wait() })
	pod := nettest.At(fmt.Sprintf("/proc/%d/ns/net", owner.Process.Pid))
	pod.Exec(t, "ip", "link", "set", "lo", "up")
	mustApply(t, pod, dualStackConfig())
	if err := errors.Join(capture.Verify(pod.Path, dualStackConfig()), capture.EnsureResponseTable(pod.Path)); err != nil {
		t.Error(err)
	}
}
