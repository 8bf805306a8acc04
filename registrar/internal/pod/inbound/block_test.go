package inbound_test

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// revokeWithoutDestroy applies a rule as on a kernel without INET_DIAG_DESTROY.
func (r *rig) revokeWithoutDestroy(rule string, want int) {
	r.t.Helper()
	filter := r.apply(rule)
	netnstest.WithoutSocketDestroy(r.t, func() error {
		if got, err := filter.ResetRefused(r.pod.Path); got != want || err != nil {
			return errors.Join(fmt.Errorf("reset %d connections, want %d", got, want), err)
		}
		return nil
	})
}

// expectReset checks that the next read gets a reset and no data.
func expectReset(t *testing.T, who string, conn net.Conn) {
	t.Helper()
	_ = conn.SetReadDeadline(time.Now().Add(nettest.Timeout)) // it fails only on a closed connection, and so does Read
	if n, err := conn.Read(make([]byte, 1)); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("%s read %d bytes, %v; want a reset", who, n, err)
	}
}

func (r *rig) listBlocked() string {
	return r.pod.Exec(r.t, "nft", "list", "table", "inet", inbound.BlockTable)
}

// Without INET_DIAG_DESTROY, the application gets a reset immediately, and the client gets one when it sends. Other
// connections stay open, and nothing stays blocked.
func TestResetWithoutDestroy(t *testing.T) {
	t.Parallel()
	for _, f := range families {
		t.Run(f.pod.String(), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, 8080, 9090)
			r.captureReplies()
			client, pod := caller{in: r.client}, caller{in: r.pod}
			olderClient, olderServer, _ := openPair(t, client, pod, at(f.pod, 7070))
			r.apply("")
			runNft(t, r.pod, "add table inet app", "add chain inet app in { type nat hook prerouting priority dstnat; }", "add rule inet app in tcp dport 80 redirect to 8080")
			allowed, translated := client.connect(t, at(f.pod, 9090)), client.connect(t, at(f.pod, 80))
			idleClient, idleServer, _ := openPair(t, client, pod, at(f.pod, 6060))

			r.revokeWithoutDestroy("9090=anyone; *=none", 3)
			expectReset(t, "the application", idleServer)
			expectReset(t, "the application of an older connection", olderServer)
			for _, conn := range []net.Conn{idleClient, olderClient, translated} {
				if err := echo(conn); !errors.Is(err, unix.ECONNRESET) {
					t.Errorf("the client of %s got %v, want a reset", conn.RemoteAddr(), err)
				}
			}
			if err := echo(allowed); err != nil {
				t.Errorf("the allowed client got %v", err)
			}
			r.revokeWithoutDestroy("9090=anyone; *=none", 0)
			if table := r.listBlocked(); strings.Contains(table, "elements") {
				t.Errorf("closed connections are still blocked:\n%s", table)
			}
			if err := inbound.Remove(r.pod.Path); err != nil || strings.Contains(r.pod.Exec(t, "nft", "list", "tables"), inbound.BlockTable) {
				t.Errorf("Remove returned %v, or left the table", err)
			}
		})
	}
}

// A socket that could not be closed passes no data in either direction, even after the rule admits its client again.
// Each side gets a reset when it sends, and a new connection can then use the same addresses.
func TestBlockOpenSocket(t *testing.T) {
	t.Parallel()
	for _, f := range families {
		t.Run(f.pod.String(), func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.apply("")
			runNft(t, r.pod, "add table inet app", "add chain inet app in { type filter hook input priority 0; }", "add rule inet app in iif lo tcp flags syn drop")
			// A process that another test starts holds a copy of the closed socket until it calls exec, and so keeps its port.
			from := caller{in: r.client, from: at(f.client, 5000), setUp: setOption(unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)}
			client, server, l := openPair(t, from, caller{in: r.pod}, at(f.pod, 8080))
			otherClient, otherServer, _ := openPair(t, caller{in: r.client}, caller{in: r.pod}, at(f.pod, 9090))
			r.revokeWithoutDestroy("*=none", 2)
			r.apply("")

			send := func(who string, from, to net.Conn) {
				if _, err := from.Write([]byte{1}); err != nil {
					t.Fatalf("%s: %v", who, err)
				}
				expectReset(t, who, from)
				// The reset shows that the packet has been handled, so any data would have arrived.
				_ = to.SetReadDeadline(time.Now().Add(10 * time.Millisecond))
				if n, err := to.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
					t.Errorf("the peer of %s read %d bytes, %v", who, n, err)
				}
			}
			send("the application", otherServer, otherClient)
			send("the client", client, server)
			if _, err := server.Write([]byte{1}); err != nil {
				t.Fatal(err)
			}
			expectReset(t, "the application", server)
			_ = client.Close()
			serveEcho(l)
			from.connect(t, at(f.pod, 8080))
		})
	}
}

// Without INET_DIAG_DESTROY too, a client cannot complete a handshake that the old rule admitted.
func TestBlockHandshake(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	conn := r.startHandshake()
	r.revokeWithoutDestroy("*=none", 1)
	wait.Until(t, "the handshake is aborted", func() bool { return !r.hasHandshake() })
	runNft(t, r.node, "delete table inet delay")
	if err := echo(conn); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}
