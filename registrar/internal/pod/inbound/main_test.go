package inbound_test

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

// family holds a rig's addresses in one IP family.
type family struct {
	pod, secondary, node, client, loopback netip.Addr
	// clients is a range from which the client can dial.
	clients netip.Prefix
}

var (
	ip   = netip.MustParseAddr
	ipv4 = family{ip("10.0.0.2"), ip("10.0.0.3"), ip("10.0.0.1"), ip("10.1.0.2"), ip("127.0.0.1"), netip.MustParsePrefix("10.9.0.0/16")}
	ipv6 = family{ip("fd00::2"), ip("fd00::3"), ip("fd00::1"), ip("fd01::2"), ip("::1"), netip.MustParsePrefix("fd09::/112")}

	families = []family{ipv4, ipv6}
	at       = netip.AddrPortFrom
)

// rig is a pod, its node, and a client whose packets the node forwards.
type rig struct {
	t                 *testing.T
	pod, node, client *nettest.Namespace
	token             uint64
}

// newRig returns a rig whose node has the pod's token. The pod has echo servers on the ports, and no filter.
func newRig(t *testing.T, ports ...uint16) *rig {
	t.Helper()
	r := &rig{t: t, pod: nettest.New(t), node: nettest.New(t), client: nettest.New(t), token: inbound.NewToken()}
	for _, n := range []*nettest.Namespace{r.pod, r.node, r.client} {
		setSysctl(t, n, "ipv6/conf/default/accept_dad", "0") // neighbor discovery would wait for the link-local address
	}
	setSysctl(t, r.node, "ipv4/ip_forward", "1")
	setSysctl(t, r.node, "ipv6/conf/all/forwarding", "1")
	setSysctl(t, r.client, "ipv6/ip_nonlocal_bind", "1")
	netnstest.Connect(t, "eth0",
		netnstest.End{In: r.pod.Namespace, Addrs: []string{"10.0.0.2/24", "10.0.0.3/24", "fd00::3/64", "fd00::2/64"}},
		netnstest.End{In: r.node.Namespace, Addrs: []string{"10.0.0.1/24", "fd00::1/64"}})
	netnstest.Connect(t, "eth1",
		netnstest.End{In: r.client.Namespace, Addrs: []string{"10.1.0.2/24", "fd01::2/64"}},
		netnstest.End{In: r.node.Namespace, Addrs: []string{"10.1.0.1/24", "fd01::1/64"}})
	r.client.Route(t, "eth1", "10.1.0.1")
	r.client.Route(t, "eth1", "fd01::1")
	for _, f := range families {
		r.pod.Route(t, "eth0", f.node.String())
		r.node.Route(t, "eth1", f.client.String())
		r.client.Exec(t, "ip", "route", "add", "local", f.clients.String(), "dev", "lo")
	}
	r.node.Do(t, r.tokens().Apply)
	for _, number := range ports {
		r.serve(number)
	}
	return r
}

func setSysctl(t *testing.T, n *nettest.Namespace, name, value string) {
	t.Helper()
	n.Do(t, func() error { return os.WriteFile("/proc/sys/net/"+name, []byte(value), 0) })
}

func (r *rig) tokens() inbound.Tokens { return inbound.Tokens{ipv4.pod: r.token, ipv6.pod: r.token} }

// serve starts a dual-stack echo server in the pod.
func (r *rig) serve(number uint16) net.Listener {
	return serveEcho(r.pod.Listen(r.t, net.ListenConfig{}, "tcp", at(netip.IPv6Unspecified(), number).String()))
}

func serveEcho(l net.Listener) net.Listener {
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				// Hide the connection's type, because splicing would cost two more descriptors.
				_, _ = io.CopyBuffer(struct{ io.Writer }{conn}, struct{ io.Reader }{conn}, make([]byte, 16))
			}()
		}
	}()
	return l
}

// filter returns the pod's filter for a rule, which can be empty.
func (r *rig) filter(rule string) inbound.Filter {
	r.t.Helper()
	f := inbound.Filter{Token: r.token, MeshPorts: []uint16{15008}}
	if rule != "" {
		var err error
		if f.Rule, err = access.Parse(rule, access.Origin{}); err != nil {
			r.t.Fatal(err)
		}
	}
	return f
}

func (r *rig) apply(rule string) inbound.Filter {
	r.t.Helper()
	f := r.filter(rule)
	if err := f.Apply(r.pod.Path); err != nil {
		r.t.Fatal(err)
	}
	return f
}

func (r *rig) readTraffic() inbound.Traffic {
	r.t.Helper()
	traffic, err := inbound.ReadTraffic(r.pod.Path)
	if err != nil {
		r.t.Fatal(err)
	}
	return traffic
}

// caller describes a client's socket.
type caller struct {
	in   *nettest.Namespace
	from netip.AddrPort
	user int
	// setUp sets socket options.
	setUp func(fd int) error
}

func setOption(level, name, value int) func(int) error {
	return func(fd int) error { return unix.SetsockoptInt(fd, level, name, value) }
}

// dialHere dials from the calling thread's namespace.
func (c caller) dialHere(to netip.AddrPort) (*net.TCPConn, error) {
	dialer := net.Dialer{Timeout: nettest.Timeout, Control: func(_, _ string, raw syscall.RawConn) (err error) {
		if c.setUp != nil {
			_ = raw.Control(func(fd uintptr) { err = c.setUp(int(fd)) })
		}
		return err
	}}
	if c.from.IsValid() {
		dialer.LocalAddr = net.TCPAddrFromAddrPort(c.from)
	}
	// The filter sees the file system user of the thread that created the socket.
	if err := unix.Setfsuid(c.user); err != nil {
		return nil, err
	}
	defer func() { _ = unix.Setfsuid(0) }()
	conn, err := dialer.Dial("tcp", to.String())
	if err != nil {
		return nil, err
	}
	return conn.(*net.TCPConn), nil
}

// isAdmitted reports whether the echo server answers. Any failure other than a reset of the SYN fails the test.
func (c caller) isAdmitted(t *testing.T, to netip.AddrPort) (admitted bool) {
	t.Helper()
	c.in.Do(t, func() (err error) {
		admitted, err = c.callHere(to)
		return err
	})
	return admitted
}

func (c caller) callHere(to netip.AddrPort) (admitted bool, err error) {
	conn, err := c.dialHere(to)
	if errors.Is(err, unix.ECONNREFUSED) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	defer conn.Close()
	return true, errors.Join(echo(conn), conn.SetLinger(0))
}

// connect returns a connection that the echo server has accepted.
func (c caller) connect(t *testing.T, to netip.AddrPort) (conn *net.TCPConn) {
	t.Helper()
	c.in.Do(t, func() (err error) {
		if conn, err = c.dialHere(to); err != nil {
			return err
		}
		t.Cleanup(func() { _ = conn.Close() })
		return echo(conn)
	})
	return conn
}

func echo(conn net.Conn) error {
	if err := conn.SetDeadline(time.Now().Add(nettest.Timeout)); err != nil {
		return err
	}
	if _, err := conn.Write([]byte{1}); err != nil {
		return err
	}
	_, err := conn.Read(make([]byte, 1))
	return err
}

func runNft(t *testing.T, n *nettest.Namespace, commands ...string) {
	t.Helper()
	n.Exec(t, "nft", strings.Join(commands, "; "))
}

// findIndex returns an interface's index as an IPv6 zone. Go caches names for all namespaces together.
func findIndex(t *testing.T, n *nettest.Namespace, device string) string {
	t.Helper()
	index, _, _ := strings.Cut(n.Exec(t, "ip", "-o", "link", "show", device), ":")
	return index
}
