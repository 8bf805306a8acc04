// Package tcpcheck tests whether a TCP connection can be opened from a pod. Connect closes the
// connection without sending a byte, so Envoy's inbound listeners select no filter chain for it, and neither count nor log it.
package tcpcheck

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"os"
	"time"

	"github.com/mdlayher/socket"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// dialTimeout covers the kernel's retransmissions of a lost SYN, and the 3 seconds after which it gives up on a
	// neighbor. Envoy's own connections time out sooner.
	dialTimeout = 3500 * time.Millisecond
	// retryDelay is the pause after a connection that failed immediately.
	retryDelay = 500 * time.Millisecond
	// confirmTimeout is how long a connection with the marker may take to close. The reset of an unconfirmed connection comes
	// from the pod's own kernel, and therefore much sooner.
	confirmTimeout = 250 * time.Millisecond
)

// Connect opens and closes a connection from the network namespace at the path netns.
// It dials an application's port with the marker, as Envoy does, so that no application accepts it.
//
// It reports a failure only if that lasts for dialTimeout, which also gives the record of a deleted pod time to
// disappear. The error is set exactly if the result is model.DialUnknown.
func Connect(ctx context.Context, netns string, to netip.AddrPort) (model.DialResult, error) {
	return connect(ctx, netns, to, chooseMark(to))
}

// ConnectToIngress is like Connect, from a pod to another mesh's ingress. Like Envoy, it dials without the marker.
func ConnectToIngress(ctx context.Context, netns string, to netip.AddrPort) (model.DialResult, error) {
	return connect(ctx, netns, to, capture.Mark)
}

func connect(ctx context.Context, netns string, to netip.AddrPort, mark uint32) (model.DialResult, error) {
	errLasting := errors.New("the failure lasts")
	ctx, cancel := context.WithTimeoutCause(ctx, dialTimeout, errLasting)
	defer cancel()
	failure := model.DialTimedOut
	for ctx.Err() == nil {
		result, err := connectOnce(ctx, netns, to, mark)
		if !result.IsFailure() {
			return result, err
		}
		if result != model.DialTimedOut { // a retry that the deadline interrupts must not hide a refusal
			failure = result
		}
		retry := time.NewTimer(retryDelay)
		select {
		case <-ctx.Done():
		case <-retry.C:
		}
		retry.Stop()
	}
	if cause := context.Cause(ctx); !errors.Is(cause, errLasting) {
		return model.DialUnknown, fmt.Errorf("the test was interrupted: %w", cause)
	}
	return failure, nil
}

func connectOnce(ctx context.Context, netns string, to netip.AddrPort, mark uint32) (model.DialResult, error) {
	conn, address, err := prepareSocket(netns, to, mark)
	if err != nil {
		return model.DialUnknown, err
	}
	defer func() { _ = conn.Close() }() // nothing was written
	isMarked := mark == capture.TestTLSMark
	if _, err = conn.Connect(ctx, address); err == nil && isMarked {
		err = awaitClose(conn)
	}
	errno, _ := errors.AsType[unix.Errno](err)
	switch {
	case isMarked && (errno == unix.ECONNRESET || errno == unix.EPIPE || errno == unix.ENOTCONN):
		return model.DialUnconfirmed, nil
	case err == nil || errno == unix.ECONNRESET || errno == unix.EPIPE: // the server has accepted and already closed it
		return model.DialConnected, nil
	case errno == unix.ECONNREFUSED || errno == unix.EPERM:
		return model.DialRefused, nil
	case isNoRoute(errno):
		return model.DialNoRoute, nil
	case errno == unix.ETIMEDOUT || ctx.Err() != nil:
		return model.DialTimedOut, nil
	}
	return model.DialUnknown, err
}

// isNoRoute includes EACCES and EINVAL, which routes of the types prohibit and blackhole give.
func isNoRoute(errno unix.Errno) bool {
	return errno == unix.EHOSTUNREACH || errno == unix.ENETUNREACH || errno == unix.EACCES || errno == unix.EINVAL
}

// prepareSocket returns a socket for a connection to an address, and the address in the kernel's form.
func prepareSocket(netns string, to netip.AddrPort, mark uint32) (*socket.Conn, unix.Sockaddr, error) {
	ip := to.Addr().Unmap()
	family, address := unix.AF_INET6, unix.Sockaddr(&unix.SockaddrInet6{Addr: ip.As16(), Port: int(to.Port())})
	if ip.Is4() {
		family, address = unix.AF_INET, &unix.SockaddrInet4{Addr: ip.As4(), Port: int(to.Port())}
	}
	conn, err := openSocket(netns, family)
	if err != nil {
		return nil, nil, fmt.Errorf("open a socket: %w", err)
	}
	if mark != 0 {
		if err := setMark(conn, ip, mark); err != nil {
			return nil, nil, errors.Join(fmt.Errorf("mark a socket: %w", err), conn.Close())
		}
	}
	return conn, address, nil
}

// chooseMark returns the socket mark for a connection to a pod, or 0 if it needs no marker.
func chooseMark(to netip.AddrPort) uint32 {
	if to.Port() == port.MeshInbound || to.Port() == port.ServicesInbound {
		return 0
	}
	return capture.TestTLSMark
}

// setMark also sets the marker, if the mark needs it.
func setMark(conn *socket.Conn, to netip.Addr, mark uint32) error {
	if err := conn.SetsockoptInt(unix.SOL_SOCKET, unix.SO_MARK, int(mark)); err != nil || mark != capture.TestTLSMark {
		return err
	}
	level, option := unix.IPPROTO_IPV6, unix.IPV6_UNICAST_HOPS
	if to.Is4() {
		level, option = unix.IPPROTO_IP, unix.IP_TTL
	}
	return conn.SetsockoptInt(level, option, capture.MarkerTTL)
}

// awaitClose closes the sending side, and returns an error if the connection is reset instead of closed.
func awaitClose(conn *socket.Conn) error {
	if err := errors.Join(conn.Shutdown(unix.SHUT_WR), conn.SetReadDeadline(time.Now().Add(confirmTimeout))); err != nil {
		return err
	}
	if _, err := conn.Read(make([]byte, 1)); errors.Is(err, unix.ECONNRESET) {
		return err
	}
	return nil
}

// openSocket returns a socket in a pod. Unlike a net.Dialer, it occupies no thread in the pod's namespace while it connects.
//
// The socket lacks Envoy's mark, so that a failed test of a pod IP does not make the mesh refuse the pod's connections. The
// capture ignores connections to a pod's inbound ports anyway.
func openSocket(netns string, family int) (*socket.Conn, error) {
	namespace, err := os.Open(netns)
	if err != nil {
		return nil, err
	}
	defer func() { _ = namespace.Close() }()
	return socket.Socket(family, unix.SOCK_STREAM, unix.IPPROTO_TCP, "tcp", &socket.Config{NetNS: int(namespace.Fd())})
}
