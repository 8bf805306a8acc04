package connection_test

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const dropAll = "add table inet t; add chain inet t in { type filter hook input priority 0; policy drop; }"

// Of the connections whose packets are dropped, the Monitor resets only the selected ones that have data to
// send, and only after the timeout. A peer stays selected while it has connections.
func TestMonitor(t *testing.T) {
	t.Parallel()
	node := netnstest.New(t)
	dial := func(address string) net.Conn {
		c, _ := connectInPod(t, node, "tcp", address, address)
		return c
	}
	pod4, pod6, idle := dial("127.0.0.1:15008"), dial("[::1]:15008"), dial("127.0.0.2:15008")
	ingress, unrelated := dial("127.0.0.1:443"), dial("127.0.0.2:443")
	monitor := connection.Monitor{Path: node.Path, Ports: []uint16{15008}, Timeout: time.Hour}
	now := time.Now()
	check := func(others ...netip.AddrPort) []netip.AddrPort {
		t.Helper()
		reset, err := monitor.ResetUnreachable(now, others...)
		if err != nil {
			t.Fatal(err)
		}
		return reset
	}
	check(netip.MustParseAddrPort("127.0.0.1:443"))
	node.Exec(t, "nft", dropAll)
	for _, c := range []net.Conn{pod4, pod6, ingress, unrelated} {
		if _, err := c.Write([]byte("?")); err != nil {
			t.Fatal(err)
		}
	}
	for _, step := range []time.Duration{0, time.Hour - 1, 1} {
		if now = now.Add(step); step != 1 && len(check()) > 0 {
			t.Fatal("a connection was reset before the timeout")
		}
	}
	// A peer of another mesh must also leave two retransmissions unanswered.
	var reset []netip.AddrPort
	for deadline := time.Now().Add(time.Minute); len(reset) < 3 && time.Now().Before(deadline); time.Sleep(moment) {
		reset = append(reset, check()...)
	}
	for _, c := range []net.Conn{pod4, pod6, ingress} {
		if err := tryRead(t, c, time.Minute); !errors.Is(err, syscall.ECONNABORTED) || !slices.Contains(reset, netip.MustParseAddrPort(c.RemoteAddr().String())) {
			t.Errorf("%s: got %v, and %v were reset", c.RemoteAddr(), err, reset)
		}
	}
	for _, c := range []net.Conn{idle, unrelated} {
		if err := tryRead(t, c, moment); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: got %v, want an open connection", c.RemoteAddr(), err)
		}
	}
}

// The shorter timeout applies only to HTTP sockets, and only if their peer ignores retransmissions. A peer that merely
// does not read keeps its connection.
func TestMonitorHTTP(t *testing.T) {
	t.Parallel()
	const plaintextMark = 7
	node := netnstest.New(t)
	dial := func(address string, freebind, mark int) net.Conn {
		c, _ := connectInPod(t, node, "tcp", address, address)
		raw, err := c.(*net.TCPConn).SyscallConn()
		if err == nil {
			_ = raw.Control(func(fd uintptr) {
				err = errors.Join(syscall.SetsockoptInt(int(fd), syscall.IPPROTO_IP, syscall.IP_FREEBIND, freebind),
					syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_MARK, mark))
			})
		}
		if err != nil {
			t.Fatal(err)
		}
		return c
	}
	busy := dial("127.0.0.9:15008", 1, 0)
	streamtest.Fill(t, busy.(*net.TCPConn))
	lost := []net.Conn{dial("127.0.0.1:15008", 1, 0), dial("[::1]:15008", 1, 0), dial("127.0.0.1:80", 1, plaintextMark)}
	kept := []net.Conn{dial("127.0.0.2:15008", 0, 0), dial("127.0.0.2:80", 0, plaintextMark), dial("127.0.0.3:80", 1, 0)}
	node.Exec(t, "nft", dropAll+"; add rule inet t in ip saddr 127.0.0.9 accept; add rule inet t in ip daddr 127.0.0.9 accept")
	for _, c := range slices.Concat(kept, lost) {
		if _, err := c.Write([]byte("?")); err != nil {
			t.Fatal(err)
		}
	}
	monitor := connection.Monitor{Path: node.Path, Ports: []uint16{15008}, PlaintextMark: plaintextMark, Timeout: 1000 * time.Hour, HTTPTimeout: time.Minute}
	now, count := time.Now(), 0
	wait.Until(t, "the HTTP connections are reset", func() bool {
		now = now.Add(time.Minute)
		reset, err := monitor.ResetUnreachable(now)
		if err != nil {
			t.Fatal(err)
		}
		count += len(reset)
		return count >= len(lost)
	})
	for _, c := range lost {
		if err := tryRead(t, c, moment); !errors.Is(err, syscall.ECONNABORTED) {
			t.Errorf("%s: got %v, want an aborted connection", c.RemoteAddr(), err)
		}
	}
	for _, c := range append(kept, busy) {
		if err := tryRead(t, c, moment); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: got %v, want an open connection", c.RemoteAddr(), err)
		}
	}
}

// The timeout counts from the last acknowledgment, not from the Monitor's first check. An accepted
// connection is never reset, even if its client has the selected port.
func TestMonitorCountsFromLastAck(t *testing.T) {
	t.Parallel()
	node := netnstest.New(t)
	monitor := connection.Monitor{Path: node.Path, Ports: []uint16{15008}, Timeout: time.Millisecond}
	l := node.Listen(t, net.ListenConfig{}, "tcp", "127.0.0.1:22")
	var client net.Conn
	node.Do(t, func() (err error) {
		client, err = net.DialTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 2), Port: 15008}, l.Addr().(*net.TCPAddr))
		return err
	})
	defer func() { _ = client.Close() }()
	accepted, err := wait.Accept(l)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = accepted.Close() }()
	outgoing, _ := connectInPod(t, node, "tcp", "127.0.0.1:15008", "127.0.0.1:15008")
	if err := monitor.Probe(t.Context()); err != nil {
		t.Fatal(err)
	}
	node.Exec(t, "nft", dropAll)
	_, _ = accepted.Write([]byte("?"))
	_, _ = outgoing.Write([]byte("?"))
	var reset []netip.AddrPort
	for start := time.Now(); len(reset) == 0 && err == nil && time.Since(start) < time.Minute; time.Sleep(moment) {
		reset, err = monitor.ResetUnreachable(start)
	}
	if want := []netip.AddrPort{netip.MustParseAddrPort("127.0.0.1:15008")}; err != nil || !slices.Equal(reset, want) {
		t.Errorf("reset %v, %v, want %v", reset, err, want)
	}
	if err := tryRead(t, accepted, moment); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Errorf("the accepted connection got %v", err)
	}
}
