package connection_test

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// Only the servers of connections with the mark and one of the addresses get a reset.
func TestResetOutbound(t *testing.T) {
	const mark = 7
	pod := netnstest.New(t)
	rows := []struct {
		address string
		mark    int
		reset   bool
		server  net.Conn
	}{
		{address: "127.0.0.1", mark: mark, reset: true},
		{address: "::1", mark: mark, reset: true},
		{address: "127.0.0.1"},
		{address: "127.0.0.1", mark: mark + 1},
		{address: "127.0.0.2", mark: mark},
	}
	for i, row := range rows {
		_, rows[i].server = connectWithMark(t, pod, row.address, row.mark)
	}
	addresses := []netip.Addr{netip.MustParseAddr("127.0.0.1"), netip.IPv6Loopback()}
	if err := (connection.Outbound{Path: pod.Path, Marks: []uint32{mark}, Addresses: addresses}).Reset(); err != nil {
		t.Fatal(err)
	}
	for _, row := range rows {
		timeout, want := moment, os.ErrDeadlineExceeded
		if row.reset {
			timeout, want = time.Minute, syscall.ECONNRESET
		}
		if err := tryRead(t, row.server, timeout); !errors.Is(err, want) {
			t.Errorf("from %s with mark %d: the server got %v, want %v", row.address, row.mark, err, want)
		}
	}
	if err := (connection.Outbound{Path: "/run/netns/missing", Marks: []uint32{mark}}).Reset(); err != nil {
		t.Errorf("a missing namespace: %v", err)
	}
}

// connectWithMark connects from an address of the pod to the same address, and returns both ends.
func connectWithMark(t *testing.T, pod *netnstest.Namespace, address string, mark int) (client, server net.Conn) {
	t.Helper()
	listener := pod.Listen(t, net.ListenConfig{}, "tcp", net.JoinHostPort(address, "0"))
	local := net.TCPAddrFromAddrPort(netip.AddrPortFrom(netip.MustParseAddr(address), 0))
	dialer := net.Dialer{LocalAddr: local, Control: func(_, _ string, raw syscall.RawConn) error {
		var err error
		failed := raw.Control(func(fd uintptr) { err = syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_MARK, mark) })
		return errors.Join(failed, err)
	}}
	return dialAndAccept(t, pod, listener, func() (net.Conn, error) { return dialer.DialContext(t.Context(), "tcp", listener.Addr().String()) })
}
