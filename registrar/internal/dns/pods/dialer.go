package pods

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"

	"golang.org/x/sys/unix"
)

// dialer opens the sockets of forwarded queries in one pod's network namespace, so that NetworkPolicies and
// resolvers see the pod's IP. Safe for concurrent use.
type dialer struct {
	ns *namespace
	// mark exempts a socket from the capture.
	mark uint32

	// mu guards closed. It is held inside the namespace, so that a pod occupies at most one thread.
	mu     sync.Mutex
	closed bool
}

// dial is a forward.DialFunc. It does not wait for a TCP handshake; the first write does.
func (d *dialer) dial(_ context.Context, network string, server netip.AddrPort) (net.Conn, error) {
	ip, kind := server.Addr().Unmap(), unix.SOCK_DGRAM
	if network == "tcp" {
		kind = unix.SOCK_STREAM
	}
	family, address := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: ip.As16(), Port: int(server.Port())})
	if ip.Is4() {
		family, address = unix.AF_INET, &unix.SockaddrInet4{Addr: ip.As4(), Port: int(server.Port())}
	}
	fd, err := d.openSocket(family, kind)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), "upstream")
	defer file.Close()
	err = errors.Join(
		unix.SetNonblock(fd, true),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, int(d.mark)),
		// Close TCP with a reset. An orphaned socket that retransmits its FIN would keep a deleted pod's
		// namespace alive, and TIME_WAIT would use up the pod's ports.
		unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}))
	if err != nil {
		return nil, fmt.Errorf("set socket options: %w", err)
	}
	if err := unix.Connect(fd, address); err != nil && !errors.Is(err, unix.EINPROGRESS) {
		return nil, os.NewSyscallError("connect", err)
	}
	return net.FileConn(file)
}

// openSocket creates a socket in the namespace.
func (d *dialer) openSocket(family, kind int) (int, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return -1, net.ErrClosed
	}
	fd := -1
	err := d.ns.do(func() (err error) {
		fd, err = unix.Socket(family, kind|unix.SOCK_CLOEXEC, 0)
		return os.NewSyscallError("socket", err)
	})
	if err != nil && fd >= 0 {
		_ = unix.Close(fd) // the thread could not leave the namespace
	}
	return fd, err
}

// close releases the namespace.
func (d *dialer) close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	return d.ns.close()
}
