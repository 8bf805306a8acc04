package pods

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// lateResponseTimeout is how long the UDP socket of an abandoned query stays open. Resolvers give up
	// earlier, CoreDNS after about 5 s.
	lateResponseTimeout = 10 * time.Second
	// maxAbandoned limits these sockets for one pod. Further sockets are closed immediately.
	maxAbandoned = 256
)

// dialer opens the sockets of forwarded queries in one pod's network namespace, so that NetworkPolicies and
// resolvers see the pod's IP. Safe for concurrent use.
//
// These sockets have the same addresses as the application's sockets, and the capture decides only on the
// first packet of a conntrack entry. If an entry outlived our socket, the application's next query from that
// port would bypass mesh DNS. If we inherited the application's entry, our query would be redirected to mesh
// DNS again. The dialer therefore deletes a port's entry while it holds the port.
type dialer struct {
	ns        *namespace
	conntrack *conntrack
	// mark exempts a socket from the capture.
	mark uint32
	// open counts the sockets.
	open sync.WaitGroup

	// mu guards what follows. It is held inside the namespace, so that a pod occupies at most one thread.
	mu     sync.Mutex
	closed bool
	// abandoned holds the UDP sockets that may still get a response, with the timers that release them.
	abandoned map[*upstreamConn]*time.Timer
}

// openDialer takes ownership of ns if it succeeds.
func openDialer(ns *namespace, mark uint32) (*dialer, error) {
	ct, err := openConntrack(ns)
	if err != nil {
		return nil, err
	}
	return &dialer{ns: ns, conntrack: ct, mark: mark, abandoned: map[*upstreamConn]*time.Timer{}}, nil
}

// dial is a forward.DialFunc. It does not wait for a TCP handshake; the first write does.
func (d *dialer) dial(_ context.Context, network string, server netip.AddrPort) (net.Conn, error) {
	server = netip.AddrPortFrom(server.Addr().Unmap(), server.Port())
	c := &upstreamConn{dialer: d, flow: flow{protocol: unix.IPPROTO_UDP, remote: server}}
	if network == "tcp" {
		c.flow.protocol = unix.IPPROTO_TCP
	}
	file, err := d.openSocket(c.flow)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	if err := c.connect(file); err != nil {
		d.open.Done()
		return nil, err
	}
	return c, nil
}

// openSocket creates a socket in the namespace, and adds it to d.open.
func (d *dialer) openSocket(f flow) (*os.File, error) {
	kind := unix.SOCK_DGRAM
	if f.protocol == unix.IPPROTO_TCP {
		kind = unix.SOCK_STREAM
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed {
		return nil, net.ErrClosed
	}
	var file *os.File
	err := d.ns.do(func() error {
		fd, err := unix.Socket(int(f.family()), kind|unix.SOCK_CLOEXEC, 0)
		if err == nil {
			file = os.NewFile(uintptr(fd), "upstream")
		}
		return os.NewSyscallError("socket", err)
	})
	if err != nil {
		_ = file.Close() // may be nil
		return nil, err
	}
	d.open.Add(1)
	return file, nil
}

// holdPort releases c after lateResponseTimeout, because a response to a closed port would create a new
// conntrack entry. It returns false if the caller must release c.
func (d *dialer) holdPort(c *upstreamConn) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.closed || len(d.abandoned) >= maxAbandoned {
		return false
	}
	d.abandoned[c] = time.AfterFunc(lateResponseTimeout, func() {
		d.mu.Lock()
		delete(d.abandoned, c)
		d.mu.Unlock()
		_ = c.release()
	})
	return true
}

// close waits until all sockets are closed, and releases the namespace. The caller must first cancel the
// lookups.
func (d *dialer) close() error {
	d.mu.Lock()
	d.closed = true
	for c, timer := range d.abandoned {
		if timer.Stop() {
			_ = c.release()
		}
	}
	d.mu.Unlock()
	d.open.Wait()
	return errors.Join(d.conntrack.close(), d.ns.close())
}

// upstreamConn is the socket of one query. One goroutine reads it, and closes it once.
type upstreamConn struct {
	net.Conn
	dialer *dialer
	flow   flow
	// interrupted is true if a deadline stopped the last read.
	interrupted bool
}

// connect connects the socket without blocking, and sets c.Conn to a duplicate of it.
func (c *upstreamConn) connect(file *os.File) error {
	fd := int(file.Fd())
	err := errors.Join(
		unix.SetNonblock(fd, true),
		unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_MARK, int(c.dialer.mark)),
		// Close TCP with a reset. An orphaned socket that retransmits its FIN would keep a deleted pod's
		// namespace alive, and TIME_WAIT would use up the pod's ports.
		unix.SetsockoptLinger(fd, unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1}))
	if err != nil {
		return fmt.Errorf("set socket options: %w", err)
	}
	if err := unix.Connect(fd, toSockaddr(c.flow.remote)); err != nil && !errors.Is(err, unix.EINPROGRESS) {
		return os.NewSyscallError("connect", err)
	}
	if c.Conn, err = net.FileConn(file); err != nil {
		return err
	}
	c.flow.local = c.LocalAddr().(interface{ AddrPort() netip.AddrPort }).AddrPort()
	if c.flow.protocol == unix.IPPROTO_TCP {
		return nil // a SYN replaces the entry of a closed connection
	}
	if err := c.dialer.conntrack.deleteFlow(c.flow); err != nil {
		return errors.Join(err, c.Conn.Close())
	}
	return nil
}

func (c *upstreamConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.interrupted = errors.Is(err, os.ErrDeadlineExceeded)
	return n, err
}

func (c *upstreamConn) Close() error {
	if c.flow.protocol == unix.IPPROTO_UDP && c.interrupted && c.dialer.holdPort(c) {
		return nil
	}
	return c.release()
}

// release deletes the conntrack entry, and then frees the port.
func (c *upstreamConn) release() error {
	defer c.dialer.open.Done()
	return errors.Join(c.dialer.conntrack.deleteFlow(c.flow), c.Conn.Close())
}

func toSockaddr(a netip.AddrPort) unix.Sockaddr {
	if a.Addr().Is4() {
		return &unix.SockaddrInet4{Addr: a.Addr().As4(), Port: int(a.Port())}
	}
	return &unix.SockaddrInet6{Addr: a.Addr().As16(), Port: int(a.Port())}
}
