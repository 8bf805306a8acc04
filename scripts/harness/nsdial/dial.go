// Package nsdial opens connections from inside a network namespace.
package nsdial

import (
	"context"
	"errors"
	"net"
	"syscall"
	"time"

	"github.com/containernetworking/plugins/pkg/ns"
)

// Dial connects to an address from inside the network namespace at path.
//
// Envoy accepts a connection before it refuses it with a reset. Go's dialer reports that reset if it arrives before the dialer
// has looked at the socket. So that the result does not depend on timing, Dial then returns a connection whose reads and
// writes fail, which is not a *net.TCPConn.
func Dial(ctx context.Context, path, network, address string) (conn net.Conn, err error) {
	err = ns.WithNetNSPath(path, func(ns.NetNS) (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	if errors.Is(err, syscall.ECONNRESET) {
		return resetConn{err}, nil
	}
	return conn, err
}

// resetConn is a connection that was reset immediately after its handshake.
type resetConn struct{ err error }

func (c resetConn) Read([]byte) (int, error)       { return 0, c.err }
func (c resetConn) Write([]byte) (int, error)      { return 0, c.err }
func (resetConn) Close() error                     { return nil }
func (resetConn) LocalAddr() net.Addr              { return new(net.TCPAddr) }
func (resetConn) RemoteAddr() net.Addr             { return new(net.TCPAddr) }
func (resetConn) SetDeadline(time.Time) error      { return nil }
func (resetConn) SetReadDeadline(time.Time) error  { return nil }
func (resetConn) SetWriteDeadline(time.Time) error { return nil }
