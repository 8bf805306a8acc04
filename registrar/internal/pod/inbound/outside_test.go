package inbound_test

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/vishvananda/netlink"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// newOutsideRig returns a rig whose pod has OutsideTable. The rig's client is the outside, with an echo server on port 443.
func newOutsideRig(t *testing.T, ports ...uint16) *rig {
	t.Helper()
	r := newRig(t, ports...)
	serveEcho(r.client.Listen(t, net.ListenConfig{}, "tcp", "[::]:443"))
	r.ensureOutside(true)
	return r
}

func (r *rig) ensureOutside(wantCreated bool) {
	r.t.Helper()
	if created, err := inbound.EnsureOutside(r.pod.Path); err != nil || created != wantCreated {
		r.t.Fatalf("created = %v, error %v; want %v", created, err, wantCreated)
	}
}

func (r *rig) readOutside() inbound.OutsideTraffic {
	r.t.Helper()
	traffic, err := inbound.ReadOutside(r.pod.Path, func(netip.AddrPort) bool { return true })
	if err != nil {
		r.t.Fatal(err)
	}
	return traffic
}

// checkOutside compares the table with "opened/answered" for each destination.
func (r *rig) checkOutside(want map[inbound.Destination]string) {
	r.t.Helper()
	traffic, got := r.readOutside(), map[inbound.Destination]string{}
	for _, counters := range []map[inbound.Destination]inbound.Counter{traffic.Opened, traffic.Answered} {
		for to := range counters {
			got[to] = fmt.Sprintf("%d/%d", traffic.Opened[to].Value, traffic.Answered[to].Value)
		}
	}
	if !maps.Equal(got, want) || traffic.Overflow != 0 {
		r.t.Errorf("got %v and an overflow of %d, want %v", got, traffic.Overflow, want)
	}
}

func toTCP(a netip.Addr, port uint16) inbound.Destination {
	return inbound.Destination{AddrPort: at(a, port)}
}

// startDial sends a SYN from the pod, and leaves the socket open until the test ends.
func (r *rig) startDial(to netip.AddrPort) {
	r.t.Helper()
	r.pod.Do(r.t, func() error {
		fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		r.t.Cleanup(func() { _ = unix.Close(fd) })
		if err := unix.Connect(fd, &unix.SockaddrInet6{Addr: to.Addr().As16(), Port: int(to.Port())}); !errors.Is(err, unix.EINPROGRESS) {
			return err
		}
		return nil
	})
}

// Each connection and each UDP flow counts once, and a refused connection has no answer.
func TestOutsideCounts(t *testing.T) {
	t.Parallel()
	r, want := newOutsideRig(t), map[inbound.Destination]string{}
	r.client.Serve(t, "udp", "[::]:8125", "ok")
	for _, f := range families {
		for range 7 {
			caller{in: r.pod}.isAdmitted(t, at(f.client, 443))
		}
		caller{in: r.pod}.isAdmitted(t, at(f.client, 444))
		flow, err := r.pod.Dial(t, nettest.Dialer{}, "udp", at(f.client, 8125).String())
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			nettest.Ask(t, flow, nettest.Timeout)
		}
		want[toTCP(f.client, 443)], want[toTCP(f.client, 444)] = "7/7", "1/0"
		want[inbound.Destination{AddrPort: at(f.client, 8125), UDP: true}] = "1/0"
	}
	r.checkOutside(want)
}

// A dropped connection counts once although its SYN is retransmitted, and is no longer connecting by then.
func TestOutsideDropped(t *testing.T) {
	t.Parallel()
	r := newOutsideRig(t)
	r.node.Exec(t, "nft", "table inet firewall { chain forward { type filter hook forward priority 0; tcp dport 443 drop; }; }")
	r.startDial(at(ipv4.client, 443))
	wait.For(t, func() string {
		if connecting := r.readOutside().Connecting; len(connecting) > 0 {
			return fmt.Sprint("connecting: ", connecting)
		}
		return ""
	})
	r.checkOutside(map[inbound.Destination]string{toTCP(ipv4.client, 443): "1/0"})
}

// A dropped connection also counts once if its conntrack entry expires between two SYNs.
func TestOutsideDroppedAfterExpiry(t *testing.T) {
	t.Parallel()
	r := newOutsideRig(t)
	r.node.Exec(t, "nft", "table inet firewall { counter syns {}; chain forward { type filter hook forward priority 0; tcp dport 443 counter name syns drop; }; }")
	countSYNs := func() (n int) {
		_, listed, _ := strings.Cut(r.node.Exec(t, "nft", "list", "counter", "inet", "firewall", "syns"), "packets ")
		if _, err := fmt.Sscan(listed, &n); err != nil {
			t.Fatal(err)
		}
		return n
	}
	r.startDial(at(ipv4.client, 443))
	wait.Until(t, "the SYN is retransmitted", func() bool { return countSYNs() > 1 })
	r.pod.Do(t, func() error { return netlink.ConntrackTableFlush(netlink.ConntrackTable) })
	before := countSYNs()
	wait.Until(t, "the SYN is retransmitted again", func() bool { return countSYNs() > before })
	r.checkOutside(map[inbound.Destination]string{toTCP(ipv4.client, 443): "1/0"})
}

// A connection that has sent one SYN is connecting.
func TestOutsideConnecting(t *testing.T) {
	t.Parallel()
	r := newOutsideRig(t)
	r.node.Exec(t, "nft", "table inet firewall { chain forward { type filter hook forward priority 0; tcp dport 443 drop; }; }")
	wait.For(t, func() string { // the state lasts only a second
		r.startDial(at(ipv4.client, 443))
		if got := r.readOutside(); got.Connecting[toTCP(ipv4.client, 443)] == 0 || len(got.Open) != 0 {
			return fmt.Sprintf("connecting %v and open %v", got.Connecting, got.Open)
		}
		return ""
	})
}

// A server that does not get the last ACK retransmits its SYN-ACK, which counts once.
func TestOutsideRepeatedAnswer(t *testing.T) {
	t.Parallel()
	r := newOutsideRig(t)
	r.client.Exec(t, "nft", "table inet lossy { counter answers {}; chain input { type filter hook input priority 0; tcp flags & syn == 0 drop; }; "+
		"chain output { type filter hook output priority 0; tcp flags & syn == syn counter name answers; }; }")
	if _, err := r.pod.Dial(t, nettest.Dialer{}, "tcp", at(ipv4.client, 443).String()); err != nil {
		t.Fatal(err)
	}
	wait.For(t, func() string {
		if out := r.client.Exec(t, "nft", "list", "counter", "inet", "lossy", "answers"); strings.Contains(out, "packets 1 ") {
			return out
		}
		return ""
	})
	r.checkOutside(map[inbound.Destination]string{toTCP(ipv4.client, 443): "1/1"})
}

// Loopback, redirected and incoming connections, the mesh's sockets, DNS and forwarded packets neither count nor are open.
func TestOutsideExemptions(t *testing.T) {
	t.Parallel()
	r := newOutsideRig(t, 8080)
	serveEcho(r.client.Listen(t, net.ListenConfig{}, "tcp", "[::]:53"))
	r.pod.Exec(t, "nft", "table inet mesh { chain output { type nat hook output priority -100; tcp dport 80 redirect to :8080; }; }")
	closing := r.serve(8081)
	for _, f := range families {
		caller{in: r.pod}.connect(t, at(f.loopback, 8080))
		caller{in: r.pod}.connect(t, at(f.client, 80))
		caller{in: r.pod}.connect(t, at(f.client, 53))
		caller{in: r.client}.connect(t, at(f.pod, 8080))
		caller{in: r.client}.connect(t, at(f.pod, 8081))
		for _, mark := range append(capture.ListTLSMarks(), capture.Mark, capture.SourceMark) {
			caller{in: r.pod, setUp: setOption(unix.SOL_SOCKET, unix.SO_MARK, int(mark))}.connect(t, at(f.client, 443))
		}
	}
	_ = closing.Close()
	r.checkOutside(nil)
	if open := r.readOutside().Open; len(open) > 0 {
		t.Errorf("open: %v", open)
	}

	if _, err := inbound.EnsureOutside(r.node.Path); err != nil {
		t.Fatal(err)
	}
	caller{in: r.pod}.connect(t, at(ipv4.client, 443))
	if got, err := inbound.ReadOutside(r.node.Path, nil); err != nil || len(got.Opened) > 0 {
		t.Errorf("a router counts %v, error %v", got.Opened, err)
	}
}

// A connection that is older than the table is open, keeps working, and is not counted as opened.
func TestOutsideOlderConnection(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	serveEcho(r.client.Listen(t, net.ListenConfig{}, "tcp", "[::]:443"))
	conn := caller{in: r.pod}.connect(t, at(ipv6.client, 443))
	r.ensureOutside(true)
	if err := echo(conn); err != nil {
		t.Error(err)
	}
	r.checkOutside(nil)
	if got, want := r.readOutside().Open, map[inbound.Destination]int{toTCP(ipv6.client, 443): 1}; !maps.Equal(got, want) {
		t.Errorf("open: %v, want %v", got, want)
	}
}

// A full set blocks nothing. Further destinations count as overflow, and those in the set keep counting.
func TestOutsideOverflow(t *testing.T) {
	t.Parallel()
	const extra = 20
	r := newOutsideRig(t)
	r.node.Exec(t, "ip", "route", "add", ipv4.clients.String(), "via", ipv4.client.String())
	first := ipv4.clients.Addr().Next()
	for i, to := 0, first; i < inbound.MaxDestinations+extra; i, to = i+1, to.Next() {
		if !(caller{in: r.pod}).isAdmitted(t, at(to, 443)) {
			t.Fatalf("%s refused the connection", to)
		}
	}
	caller{in: r.pod}.isAdmitted(t, at(first, 443))
	got := r.readOutside()
	if len(got.Opened) != inbound.MaxDestinations || len(got.Answered) != inbound.MaxDestinations || got.Overflow != extra || got.Opened[toTCP(first, 443)].Value != 2 {
		t.Errorf("%d destinations, %d answered, an overflow of %d, and %v for the first", len(got.Opened), len(got.Answered), got.Overflow, got.Opened[toTCP(first, 443)])
	}
}

// EnsureOutside creates the sets before the rest of the table. In between, the table misses every connection, so a reading must fail.
func TestOutsideWithOnlySets(t *testing.T) {
	t.Parallel()
	r := newOutsideRig(t)
	commands := []string{"flush table inet portolan_outside", "delete counter inet portolan_outside overflow"}
	for _, chain := range []string{"postrouting", "input", "new", "count", "answered"} {
		commands = append(commands, "delete chain inet portolan_outside "+chain)
	}
	r.pod.Exec(t, "nft", strings.Join(commands, "; "))
	if _, err := inbound.ReadOutside(r.pod.Path, nil); err == nil || errors.Is(err, fs.ErrNotExist) {
		t.Errorf("got %v, want an error that does not mean a deleted pod", err)
	}
	r.ensureOutside(true)
	caller{in: r.pod}.isAdmitted(t, at(ipv4.client, 443))
	r.checkOutside(map[inbound.Destination]string{toTCP(ipv4.client, 443): "1/1"})
}

// An intact table keeps its counts, a damaged one is replaced, and both ways of removing it work.
func TestOutsideRepair(t *testing.T) {
	t.Parallel()
	r := newOutsideRig(t)
	call, want := func() { caller{in: r.pod}.isAdmitted(t, at(ipv4.client, 443)) }, map[inbound.Destination]string{toTCP(ipv4.client, 443): "1/1"}
	call()
	r.ensureOutside(false)
	r.checkOutside(want)
	if listed := r.pod.Exec(t, "nft", "list", "table", "inet", inbound.OutsideTable); strings.Count(listed, "gc-interval 1m") != 7 {
		t.Errorf("not every set is scanned once a minute:\n%s", listed)
	}
	for _, damage := range []string{"flush ruleset", "flush chain inet portolan_outside count", "add table inet portolan_outside { flags dormant; }"} {
		r.pod.Exec(t, "nft", damage)
		r.ensureOutside(true)
		call()
		r.checkOutside(want)
	}
	for _, remove := range []func(string) error{inbound.RemoveOutside, inbound.Remove} {
		if err := remove(r.pod.Path); err != nil || r.pod.HasTable(t, "inet "+inbound.OutsideTable) {
			t.Errorf("the table was not removed: %v", err)
		}
		if _, err := inbound.ReadOutside(r.pod.Path, nil); err == nil || errors.Is(err, fs.ErrNotExist) {
			t.Errorf("reading a missing table: %v, want an error that does not mean a deleted pod", err)
		}
		r.ensureOutside(true)
	}
	if _, err := inbound.EnsureOutside(r.pod.Path + "-gone"); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("in a deleted pod: %v", err)
	}
}
