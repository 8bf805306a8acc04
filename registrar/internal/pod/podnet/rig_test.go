package podnet

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/host/destinations"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// ioTimeout only keeps a failing test from hanging.
const ioTimeout = 30 * time.Second

// family holds the rig's addresses in one IP family. The world has service, peer and outside.
type family struct{ loopback, pod, service, peer, outside, vip string }

func listFamilies() []family {
	return []family{
		{"127.0.0.1", "10.0.0.2", "10.0.0.80", "10.0.0.3", "10.0.0.1", "198.18.0.10"},
		{"::1", "fd00::2", "fd00::80", "fd00::3", "fd00::1", "fd70:6f72:746f::10"},
	}
}

func addrPort(addr string, port uint16) netip.AddrPort {
	return netip.AddrPortFrom(netip.MustParseAddr(addr), port)
}

// rig is a dual-stack pod that is linked to a world, with servers in place of Envoy's outbound listeners.
type rig struct {
	t            *testing.T
	netns, world *netnstest.Namespace
	dir          string
	capture      Capture
	pod          model.Pod
}

func newRig(t *testing.T) *rig {
	t.Helper()
	r := &rig{t: t, netns: netnstest.New(t), world: netnstest.New(t), dir: filepath.Join(t.TempDir(), "bpf")}
	netnstest.Connect(t, "eth0",
		netnstest.End{In: r.netns, Addrs: []string{"10.0.0.2/24", "fd00::2/64"}},
		netnstest.End{In: r.world, Addrs: []string{"10.0.0.1/24", "10.0.0.3/24", "10.0.0.80/24", "fd00::1/64", "fd00::3/64", "fd00::80/64"}})
	r.capture = Capture{
		VIPRanges:    []netip.Prefix{netip.MustParsePrefix("198.18.0.0/15"), netip.MustParsePrefix("fd70:6f72:746f::/64")},
		Destinations: destinations.New(r.dir),
	}
	t.Cleanup(func() {
		r.capture.Destinations.Close()
		if err := destinations.Remove(r.dir); err != nil {
			t.Error(err)
		}
	})
	r.pod = model.Pod{Netns: r.netns.Path}
	for _, f := range listFamilies() {
		r.pod.Addresses = append(r.pod.Addresses, netip.MustParseAddr(f.pod))
		for port, name := range map[uint16]string{15001: "mesh", 15003: "http", 15004: "tcp", 15005: "pod"} {
			r.serve(r.netns, addrPort(f.loopback, port).String(), name)
		}
	}
	for _, port := range []string{"80", "81", "82", "83", "15008", "15009"} {
		r.serve(r.world, ":"+port, "world")
	}
	return r
}

// fillTable makes ports 80 to 82 of the service, and the peer with its closed port 82, destinations.
func (r *rig) fillTable() {
	r.t.Helper()
	entries := map[netip.AddrPort]model.Destination{}
	for _, f := range listFamilies() {
		entries[addrPort(f.service, 80)] = model.ToServiceHTTP
		entries[addrPort(f.service, 81)] = model.ToServiceTCP
		entries[addrPort(f.service, 82)] = model.Refused
		entries[addrPort(f.peer, 0)] = model.ToPod
		entries[addrPort(f.peer, 82)] = model.Refused
	}
	if err := r.capture.Destinations.Replace(entries); err != nil {
		r.t.Fatal(err)
	}
}

// setState programs the pod's capture for a state, and checks that it then needs no repair.
func (r *rig) setState(state model.ServicesState) {
	r.t.Helper()
	r.pod.Services.State = state
	for _, want := range []bool{true, false} {
		if repaired, err := r.capture.Ensure(r.pod, model.TCPCapture{}); err != nil || repaired != want {
			r.t.Fatalf("Ensure in state %q = %v, %v, want %v", state, repaired, err, want)
		}
	}
}

// serve answers each line with the server's name and the client's address.
func (r *rig) serve(in *netnstest.Namespace, address, name string) {
	r.t.Helper()
	network := "tcp"
	if strings.HasPrefix(address, ":") {
		// Go decides once per process whether wildcard sockets can be dual-stack.
		network = "tcp6"
		r.serve(in, "0.0.0.0"+address, name)
	} else if !strings.HasPrefix(address, "[") {
		network = "tcp4"
	}
	l := in.Listen(r.t, net.ListenConfig{}, network, address)
	go func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer conn.Close()
				for lines := bufio.NewScanner(conn); lines.Scan(); {
					fmt.Fprintln(conn, name, conn.RemoteAddr())
				}
			}()
		}
	}()
}

// client holds the options of a client's socket.
type client struct {
	from netip.AddrPort
	// mark is the socket's mark. With capture.SourceMark, from can be a foreign address.
	mark uint32
	// ipOptions makes the IPv4 header longer.
	ipOptions bool
}

func (c client) control(_, _ string, raw syscall.RawConn) (err error) {
	controlErr := raw.Control(func(fd uintptr) {
		err = unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_MARK, int(c.mark))
		if c.mark == capture.SourceMark {
			// This option also applies to IPv6 sockets.
			err = errors.Join(err, unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_TRANSPARENT, 1))
		}
		if c.ipOptions {
			err = errors.Join(err, unix.SetsockoptString(int(fd), unix.SOL_IP, unix.IP_OPTIONS, "\x01\x01\x01\x01"))
		}
	})
	return errors.Join(controlErr, err)
}

func (r *rig) dial(in *netnstest.Namespace, c client, to netip.AddrPort) (conn net.Conn, err error) {
	r.t.Helper()
	dialer := net.Dialer{Timeout: ioTimeout, Control: c.control}
	if c.from.IsValid() {
		dialer.LocalAddr = net.TCPAddrFromAddrPort(c.from)
	}
	in.Do(r.t, func() error {
		conn, err = dialer.DialContext(r.t.Context(), "tcp", to.String())
		return nil
	})
	if err == nil {
		r.t.Cleanup(func() { _ = conn.Close() })
	}
	return conn, err
}

func (r *rig) mustDial(in *netnstest.Namespace, c client, to netip.AddrPort) net.Conn {
	r.t.Helper()
	conn, err := r.dial(in, c, to)
	if err != nil {
		r.t.Fatal(err)
	}
	return conn
}

// ask returns the server's name and the client's address as the server sees it.
func ask(conn net.Conn) (name string, seen netip.AddrPort, err error) {
	var address string
	if err = conn.SetDeadline(time.Now().Add(ioTimeout)); err == nil {
		_, err = fmt.Fprintln(conn)
	}
	if err == nil {
		_, err = fmt.Fscanln(bufio.NewReader(conn), &name, &address)
	}
	if err == nil {
		seen, err = netip.ParseAddrPort(address)
	}
	return name, seen, err
}

// expect checks which server a new connection from the pod reaches. want can also be "refused".
func (r *rig) expect(c client, to netip.AddrPort, want string) {
	r.t.Helper()
	var got string
	conn, err := r.dial(r.netns, c, to)
	if err == nil {
		got, _, err = ask(conn)
	} else if errors.Is(err, syscall.ECONNREFUSED) {
		got, err = "refused", nil
	}
	if err != nil || got != want {
		r.t.Errorf("in state %q, %v with %+v reached %q, %v, want %q", r.pod.Services.State, to, c, got, err, want)
	}
}
