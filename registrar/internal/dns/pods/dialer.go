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
	return d.dialFrom(network, netip.Addr{}, server)
}

// dialFrom is like dial. The kernel chooses the source address if it is zero.
func (d *dialer) dialFrom(network string, source netip.Addr, server netip.AddrPort) (net.Conn, error) {
	kind := unix.SOCK_DGRAM
	if network == "tcp" {
		kind = unix.SOCK_STREAM
	}
	family, address := toSockaddr(server)
	fd, err := d.openSocket(family, kind, 0)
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
	if source.IsValid() {
		// Without this option, bind would reserve a port for all destinations.
		_ = unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
		_, local := toSockaddr(netip.AddrPortFrom(source, 0))
		if err := unix.Bind(fd, local); err != nil {
			return nil, os.NewSyscallError("bind", err)
		}
	}
	if err := unix.Connect(fd, address); err != nil && !errors.Is(err, unix.EINPROGRESS) {
		return nil, os.NewSyscallError("connect", err)
	}
	return net.FileConn(file)
}

func toSockaddr(a netip.AddrPort) (family int, address unix.Sockaddr) {
	if ip := a.Addr().Unmap(); ip.Is4() {
		return unix.AF_INET, &unix.SockaddrInet4{Addr: ip.As4(), Port: int(a.Port())}
	}
	return unix.AF_INET6, &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}

// openSocket creates a socket in the namespace.
func (d *dialer) openSocket(family, kind, protocol int) (int, error) {
	fd := -1
	err := d.enter(func() (err error) {
		fd, err = unix.Socket(family, kind|unix.SOCK_CLOEXEC, protocol)
		return os.NewSyscallError("socket", err)
	})
	if err != nil && fd >= 0 {
		_ = unix.Close(fd) // the thread could not leave the namespace
	}
	return fd, err
}

// enter runs fn in the namespace.
func (d *dialer) enter(fn func() error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return net.ErrClosed
	}
	return d.ns.do(fn)
}

// close releases the namespace.
func (d *dialer) close() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.closed = true
	return d.ns.close()
}
