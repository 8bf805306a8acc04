package forward

import (
	"context"
	"net"
	"net/netip"

	"github.com/portolan-mesh/portolan/registrar/internal/host/nodesocket"
)

// DialFunc opens a socket for one query. The network is "udp" or "tcp". It may return before a TCP handshake
// completes.
type DialFunc func(ctx context.Context, network string, server netip.AddrPort) (net.Conn, error)

// DialFromNode is a DialFunc for the network namespace of the process.
func DialFromNode(ctx context.Context, network string, server netip.AddrPort) (net.Conn, error) {
	conn, err := nodesocket.NewDialer().DialContext(ctx, network, server.String())
	if tcp, ok := conn.(*net.TCPConn); ok {
		// Otherwise every query would leave one of the node's ports in TIME_WAIT.
		_ = tcp.SetLinger(0)
	}
	return conn, err
}
