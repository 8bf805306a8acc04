package main

import (
	"errors"
	"net"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"
)

// socketsPerListener is less than the default length of an accept queue.
const socketsPerListener = 1000

// openSockets creates established TCP sockets on the loopback interface of this sandbox. All network namespaces share
// the kernel's table of connections, so they slow down every pod's socket dump. The sockets wait in accept queues,
// where they need no file descriptors.
func openSockets(tb testing.TB, count int) (closeAll func()) {
	tb.Helper()
	var listeners []net.Listener
	closeAll = func() {
		for _, l := range listeners {
			_ = l.Close() // fails only the second time
		}
	}
	tb.Cleanup(closeAll)
	var config net.ListenConfig
	config.SetMultipathTCP(false)
	for range count / socketsPerListener {
		l, err := config.Listen(tb.Context(), "tcp4", ":0")
		must(tb, err)
		listeners = append(listeners, l)
		// Each connection has its own destination, because a later one may get the same source port.
		address := netip.MustParseAddr("127.0.0.1")
		for range socketsPerListener {
			address = address.Next()
			must(tb, abandonConnection(&unix.SockaddrInet4{Addr: address.As4(), Port: l.Addr().(*net.TCPAddr).Port}))
		}
	}
	if open := readProcNumber(tb, "/proc/1/net/sockstat", "TCP: inuse", 0); open < int64(count) {
		tb.Fatalf("the kernel has kept %d of %d sockets", open, count)
	}
	return closeAll
}

// abandonConnection connects, and closes its socket in repair mode, which sends nothing to the peer.
func abandonConnection(to unix.Sockaddr) error {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
	if err != nil {
		return err
	}
	return errors.Join(unix.Connect(fd, to), unix.SetsockoptInt(fd, unix.IPPROTO_TCP, unix.TCP_REPAIR, 1), unix.Close(fd))
}
