package session

import (
	"net"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// A session's socket gets no probe token, even if the peer's address is a pod on this node.
func TestSessionIsNoProbe(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	conn, err := new(Sessions).chooseDialer(l.Addr().String())(t.Context(), l.Addr().String())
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
