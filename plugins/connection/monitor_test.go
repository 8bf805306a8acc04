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
	"github.com/portolan-mesh/portolan/scripts/netnstest"
)

// Of the connections whose packets are dropped, the Monitor resets only the selected ones that have data to
// send, and only after the timeout. A peer stays selected while it has connections.
func TestMonitor(t *testing.T) {
	t.Parallel()
	node := netnstest.New(t)
	dial := func(address string) net.Conn {
		c, _ := connect(t, node, "tcp", address, address)
		return c
	}
	pod4, pod6, idle := dial("127.0.0.1:15008"), dial("[::1]:15008"), dial("127.0.0.2:15008")
	ingress, unrelated := dial("127.0.0.1:443"), dial("127.0.0.2:443")
	monitor := connection.Monitor{Path: node.Path, Port: 15008, Timeout: time.Hour}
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
	node.Exec(t, "nft", "add table inet t; add chain inet t in { type filter hook input priority 0; policy drop; }")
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
		if err := read(t, c, time.Minute); !errors.Is(err, syscall.ECONNABORTED) || !slices.Contains(reset, netip.MustParseAddrPort(c.RemoteAddr().String())) {
			t.Errorf("%s: got %v, and %v were reset", c.RemoteAddr(), err, reset)
		}
	}
	for _, c := range []net.Conn{idle, unrelated} {
		if err := read(t, c, moment); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("%s: got %v, want an open connection", c.RemoteAddr(), err)
		}
	}
}
