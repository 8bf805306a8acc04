package metrics

import (
	"errors"
	"net"
	"os"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Clients that hold all connections can neither exhaust the registrar's memory nor lock others out, because a new
// connection replaces the oldest.
func TestLimit(t *testing.T) {
	t.Parallel()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	limited := Limit(l)
	t.Cleanup(func() { _ = limited.Close() })
	const more = 3
	clients := make([]net.Conn, maxClients+more)
	for i := range clients {
		if clients[i], err = net.Dial("tcp", l.Addr().String()); err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = clients[i].Close() })
		accepted, err := wait.Accept(limited)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = accepted.Close() })
	}
	for i, c := range clients {
		_ = c.SetReadDeadline(time.Now().Add(time.Minute))
		if i >= more {
			_ = c.SetReadDeadline(time.Now())
		}
		_, err := c.Read(make([]byte, 1))
		if open := errors.Is(err, os.ErrDeadlineExceeded); open != (i >= more) {
			t.Errorf("connection %d of %d: %v", i, len(clients), err)
		}
	}
}
