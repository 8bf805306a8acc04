package listen_test

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/host/listen"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// listenOptions are the socket options of a listener.
type listenOptions struct {
	v6only bool
	device string
	reuse  bool
}

// listenAt listens at addr in the namespace until the test ends.
func listenAt(tb testing.TB, n *netnstest.Namespace, addr string, o listenOptions) net.Listener {
	tb.Helper()
	network := "tcp4"
	if strings.HasPrefix(addr, "[") {
		network = "tcp"
	}
	if o.v6only {
		network = "tcp6"
	}
	return n.Listen(tb, net.ListenConfig{Control: func(_, _ string, c syscall.RawConn) error {
		var err error
		return errors.Join(c.Control(func(fd uintptr) { err = o.apply(int(fd)) }), err)
	}}, network, addr)
}

func (o listenOptions) apply(fd int) error {
	if o.reuse {
		if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_REUSEPORT, 1); err != nil {
			return err
		}
	}
	if o.device != "" {
		return unix.BindToDevice(fd, o.device)
	}
	return nil
}

func openTable(tb testing.TB, path string) *listen.Table {
	tb.Helper()
	t, err := listen.Open(path, "eth0")
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := t.Close(); err != nil && !errors.Is(err, os.ErrClosed) {
			tb.Error(err)
		}
	})
	return t
}

func mustRead(tb testing.TB, t *listen.Table) listen.Snapshot {
	tb.Helper()
	s, err := t.Read()
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

func mustLookup(tb testing.TB, t *listen.Table, targets ...netip.AddrPort) listen.Snapshot {
	tb.Helper()
	s, err := t.Lookup(targets)
	if err != nil {
		tb.Fatal(err)
	}
	return s
}

// loopbackPorts returns the ports at 127.0.0.1.
func loopbackPorts(ports ...uint16) []netip.AddrPort {
	var out []netip.AddrPort
	for _, p := range ports {
		out = append(out, netip.AddrPortFrom(netip.MustParseAddr("127.0.0.1"), p))
	}
	return out
}

// The pod's own addresses.
const (
	podAddress  = "10.77.0.2"
	podAddress6 = "fd00:77::2"
)

// canConnect reports whether a connection from the pod's own address to another address of
// the namespace is accepted. Envoy connects to applications in the same way, so the
// tests compare with it.
func canConnect(tb testing.TB, n *netnstest.Namespace, to netip.AddrPort, expected bool) bool {
	tb.Helper()
	from := netip.MustParseAddr(podAddress)
	if to.Addr().Is6() {
		from = netip.MustParseAddr(podAddress6)
	}
	ok := false
	n.Do(tb, func() error {
		// A timeout means that the address is not reached: a listener in the
		// namespace responds immediately. If a connection is expected, the timeout only
		// limits a failure.
		dialer := net.Dialer{Timeout: 500 * time.Millisecond, LocalAddr: net.TCPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}
		if expected {
			dialer.Timeout = time.Minute
		}
		c, err := dialer.DialContext(context.Background(), "tcp", to.String())
		if timeout, ok := errors.AsType[net.Error](err); errors.Is(err, syscall.ECONNREFUSED) || ok && timeout.Timeout() {
			return nil
		}
		if err != nil {
			return err
		}
		ok = true
		return c.Close()
	})
	return ok
}

// newPod returns a namespace with lo and an eth0 with addresses of both families.
func newPod(tb testing.TB) *netnstest.Namespace {
	tb.Helper()
	pod, outside := netnstest.New(tb), netnstest.New(tb)
	netnstest.Connect(tb, "eth0",
		netnstest.End{In: pod, Addrs: []string{podAddress + "/24", podAddress6 + "/64"}},
		netnstest.End{In: outside, Addrs: []string{"10.77.0.1/24", "fd00:77::1/64"}})
	return pod
}

// connectPair returns both ends of a connection to l.
func connectPair(tb testing.TB, n *netnstest.Namespace, l net.Listener) (client, server net.Conn) {
	tb.Helper()
	n.Do(tb, func() (err error) {
		client, err = (&net.Dialer{}).DialContext(context.Background(), "tcp", l.Addr().String())
		return err
	})
	server, err := wait.Accept(l)
	if err != nil {
		tb.Fatal(err)
	}
	return client, server
}
