package tcpcheck

import (
	"context"
	"errors"
	"net/netip"

	"github.com/mdlayher/socket"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// IsSilent reports whether an upstream sends no response before ctx is done. netns is the path of the caller's network
// namespace. A reset is a response, and a probe that cannot be sent proves nothing, so the result is then false.
//
// A listener with a full accept queue ignores a SYN, just like a failed node, but a call to a service can outlast that. Such a
// listener still resets an ACK that belongs to no connection, so the probe of a service's endpoint sends both. The ACK alone
// would not be enough, because some firewalls drop it.
func IsSilent(ctx context.Context, netns string, u model.Upstream) bool {
	synMark := capture.Mark
	if u.IsMarked {
		synMark = capture.TestTLSMark
	}
	if u.IsPodIP {
		return ignoresSYN(ctx, netns, u.To, synMark)
	}
	stray, err := sendStrayACK(ctx, netns, u.To, capture.Mark)
	if err != nil { // for example, without a route
		return ignoresSYN(ctx, netns, u.To, synMark)
	}
	defer closeWithReset(stray)
	return ignoresSYN(ctx, netns, u.To, synMark) && !wasReset(stray)
}

// ignoresSYN starts a handshake, and resets it before the last packet. An application outside the mesh therefore accepts
// nothing. MySQL, for example, would block a client after 100 empty connections.
func ignoresSYN(ctx context.Context, netns string, to netip.AddrPort, mark uint32) bool {
	conn, address, err := prepareSocket(netns, to, mark)
	if err != nil {
		return false
	}
	defer closeWithReset(conn)
	// The kernel then delays the handshake's last packet by 200 ms, to send it with the first data.
	if err := conn.SetsockoptInt(unix.IPPROTO_TCP, unix.TCP_QUICKACK, 0); err != nil {
		return false
	}
	_, err = conn.Connect(ctx, address)
	if errno, ok := errors.AsType[unix.Errno](err); ok {
		return errno == unix.ETIMEDOUT || isNoRoute(errno)
	}
	return err != nil && ctx.Err() != nil
}

// sendStrayACK returns a socket that has sent one ACK without a handshake. In repair mode, a socket connects without any
// packet, and sends a window probe when it leaves that mode.
func sendStrayACK(ctx context.Context, netns string, to netip.AddrPort, mark uint32) (*socket.Conn, error) {
	conn, address, err := prepareSocket(netns, to, mark)
	if err != nil {
		return nil, err
	}
	if err = conn.SetsockoptInt(unix.IPPROTO_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_ON); err == nil {
		_, err = conn.Connect(ctx, address)
	}
	if err == nil {
		err = conn.SetsockoptInt(unix.IPPROTO_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF)
	}
	if err != nil {
		return nil, errors.Join(err, conn.Close())
	}
	return conn, nil
}

func wasReset(conn *socket.Conn) bool {
	errno, err := conn.GetsockoptInt(unix.SOL_SOCKET, unix.SO_ERROR)
	return err == nil && errno == int(unix.ECONNRESET)
}

// closeWithReset leaves no socket behind. The reset also deletes the conntrack entries of a stray ACK, which would stay for 5 minutes.
func closeWithReset(conn *socket.Conn) {
	if raw, err := conn.SyscallConn(); err == nil {
		_ = raw.Control(func(fd uintptr) {
			_ = unix.SetsockoptLinger(int(fd), unix.SOL_SOCKET, unix.SO_LINGER, &unix.Linger{Onoff: 1})
		})
	}
	_ = conn.Close() // nothing was written
}
