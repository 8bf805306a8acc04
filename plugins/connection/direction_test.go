package connection_test

import (
	"errors"
	"io"
	"net"
	"sync"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// Both ends of a connection have the right direction, whatever they have sent and whatever is still on its way.
func TestFindDirections(t *testing.T) {
	t.Parallel()
	closeWrite := func(c net.Conn) { _ = c.(*net.TCPConn).CloseWrite() }
	for name, row := range map[string]struct {
		// drop selects the packets that are lost on their way.
		drop string
		act  func(t *testing.T, from, to net.Conn)
	}{
		"idle":        {"", func(*testing.T, net.Conn, net.Conn) {}},
		"one byte":    {"", func(t *testing.T, from, _ net.Conn) { t.Helper(); write(t, from, 1) }},
		"full window": {"", func(t *testing.T, from, _ net.Conn) { t.Helper(); fill(t, from) }},
		"half-closed": {"", func(t *testing.T, from, _ net.Conn) { t.Helper(); write(t, from, 100); closeWrite(from) }},
		"queued FIN":  {"", func(t *testing.T, from, _ net.Conn) { t.Helper(); fill(t, from); closeWrite(from) }},
		"lost data":   {"meta l4proto tcp", func(t *testing.T, from, _ net.Conn) { t.Helper(); write(t, from, 1) }},
		"lost FIN":    {"meta l4proto tcp", func(t *testing.T, from, _ net.Conn) { t.Helper(); write(t, from, 100); closeWrite(from) }},
		"retransmitted": {"meta length > 1000 numgen inc mod 5 0", func(t *testing.T, from, to net.Conn) {
			t.Helper()
			write(t, from, 2<<10) // the first packet is lost
			if _, err := io.CopyN(io.Discard, to, 2<<10); err != nil {
				t.Fatal(err)
			}
			fill(t, from)
		}},
		"streaming": {"", func(t *testing.T, from, to net.Conn) {
			t.Helper()
			var streaming sync.WaitGroup
			streaming.Go(func() { _, _ = io.Copy(io.Discard, to) })
			streaming.Go(func() {
				for chunk, err := make([]byte, 64<<10), error(nil); err == nil; {
					_, err = from.Write(chunk)
				}
			})
			t.Cleanup(func() { _, _ = from.Close(), to.Close(); streaming.Wait() })
		}},
	} {
		for _, sender := range []string{"client", "server"} {
			t.Run(name+" by the "+sender, func(t *testing.T) {
				t.Parallel()
				pod := netnstest.New(t)
				from, to := connectInPod(t, pod, "tcp4", "127.0.0.1:8080", "127.0.0.1:8080")
				if sender == "server" {
					from, to = to, from
				}
				if row.drop != "" {
					pod.Exec(t, "nft", "add table inet t; add chain inet t in { type filter hook input priority 0; }; add rule inet t in "+row.drop+" drop")
				}
				row.act(t, from, to)
				checkDirections(t, pod, 8080)
			})
		}
	}
}

func write(t *testing.T, conn net.Conn, size int) {
	t.Helper()
	if _, err := conn.Write(make([]byte, size)); err != nil {
		t.Fatal(err)
	}
}

// fill writes until the socket's buffer is full. A short write deadline could expire before the first byte instead.
func fill(t *testing.T, conn net.Conn) {
	t.Helper()
	raw, err := conn.(*net.TCPConn).SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	_ = raw.Control(func(fd uintptr) { // a failure leaves err nil
		for chunk := make([]byte, 1<<20); err == nil; {
			_, err = syscall.Write(int(fd), chunk)
		}
	})
	if !errors.Is(err, syscall.EAGAIN) {
		t.Fatalf("filling the buffer returned %v", err)
	}
}

func checkDirections(t *testing.T, pod *netnstest.Namespace, serverPort uint16) {
	t.Helper()
	open, err := connection.List(pod.Path)
	if len(open) != 2 || err != nil {
		t.Fatalf("List returned %v, %v", open, err)
	}
	got, err := connection.FindDirections(pod.Path, open)
	if err != nil {
		t.Fatal(err)
	}
	for i, c := range open {
		want := connection.Outgoing
		if c.Local.Port() == serverPort {
			want = connection.Incoming
		}
		if got[i] != want {
			t.Errorf("%s has the direction %d, want %d", c.Local, got[i], want)
		}
	}
}
