package forward

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// A forwarded query's socket gets no probe token, because a pod chooses its nameservers.
func TestForwardingIsNoProbe(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	conn, err := DialFromNode(t.Context(), "tcp", l.Addr().(*net.TCPAddr).AddrPort())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	file, err := conn.(*net.TCPConn).File()
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	if got, err := unix.GetsockoptInt(int(file.Fd()), unix.SOL_SOCKET, unix.SO_PRIORITY); got != inbound.NoTokenPriority {
		t.Errorf("the socket has priority %d, %v", got, err)
	}
}
