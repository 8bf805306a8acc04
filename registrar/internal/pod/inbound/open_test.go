package inbound_test

import (
	"errors"
	"io"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/scripts/harness/nettest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// captureReplies programs the rules that lastHop needs.
func (r *rig) captureReplies() {
	r.t.Helper()
	if err := capture.Apply(r.pod.Path, capture.Config{ServiceReplies: true, IPv6: true}); err != nil {
		r.t.Fatal(err)
	}
}

// lastHop dials as Envoy does for a caller of a Service: inside the pod, from the caller's address.
func (r *rig) lastHop(f family) caller {
	return caller{in: r.pod, from: at(f.client, 0), setUp: func(fd int) error {
		return errors.Join(setOption(unix.SOL_SOCKET, unix.SO_MARK, int(capture.SourceMark))(fd), setOption(unix.SOL_IP, unix.IP_TRANSPARENT, 1)(fd))
	}}
}

func (r *rig) expectResets(rule string, kept, reset map[string]net.Conn) {
	r.t.Helper()
	filter := r.apply(rule)
	for _, want := range []int{len(reset), 0} {
		if got, err := filter.ResetRefused(r.pod.Path); got != want || err != nil {
			r.t.Errorf("reset %d connections, %v; want %d", got, err, want)
		}
	}
	for name, conn := range kept {
		if err := echo(conn); err != nil {
			r.t.Errorf("%s: %v", name, err)
		}
	}
	for name, conn := range reset {
		if err := echo(conn); !errors.Is(err, unix.ECONNRESET) {
			r.t.Errorf("%s: got %v, want a reset", name, err)
		}
	}
}

// A new rule resets the plaintext connections that it refuses, and no others.
func TestResetRefused(t *testing.T) {
	t.Parallel()
	for _, f := range families {
		t.Run(f.pod.String(), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, 8080, 9090, 15008)
			r.captureReplies()
			r.apply("")
			runNft(t, r.pod, "add table inet app", "add chain inet app in { type nat hook prerouting priority dstnat; }", "add rule inet app in tcp dport 80 redirect to 8080")
			serveEcho(r.client.Listen(t, net.ListenConfig{}, "tcp", at(f.client, 80).String()))
			client, closing := caller{in: r.client}, r.serve(7070)
			kept := map[string]net.Conn{
				"allowed":     client.connect(t, at(f.pod, 9090)),
				"mutual TLS":  client.connect(t, at(f.pod, 15008)),
				"hook":        caller{in: r.node}.connect(t, at(f.pod, 8080)),
				"loopback":    caller{in: r.pod}.connect(t, at(f.loopback, 8080)),
				"own address": caller{in: r.pod}.connect(t, at(f.pod, 8080)),
				"last hop":    r.lastHop(f).connect(t, at(f.pod, 8080)),
				"outbound":    caller{in: r.pod, from: at(f.pod, 6060), setUp: setOption(unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)}.connect(t, at(f.client, 80)),
			}
			r.serve(6060) // on the outbound connection's port
			reset := map[string]net.Conn{
				"refused":         client.connect(t, at(f.pod, 8080)),
				"translated":      client.connect(t, at(f.pod, 80)),
				"another user":    caller{in: r.node, user: 1000}.connect(t, at(f.pod, 8080)),
				"closed listener": client.connect(t, at(f.pod, 7070)),
			}
			_ = closing.Close()
			open, err := r.filter("").ListOpen(connection.List, r.pod.Path)
			want := []inbound.Client{
				{Address: f.client, Port: 7070, Admitted: 1},
				{Address: f.node, Port: 8080, Admitted: 1},
				{Address: f.client, Port: 8080, Admitted: 2},
				{Address: f.client, Port: 9090, Admitted: 1},
			}
			if diff := cmp.Diff(want, open, compareAddresses); diff != "" || err != nil {
				t.Errorf("ListOpen returned %v (-want +got):\n%s", err, diff)
			}
			r.expectResets("9090=anyone; *=mesh", kept, reset)
		})
	}
}

// openPair returns both ends of a connection, whose listener stays open.
func openPair(t *testing.T, client, server caller, to netip.AddrPort) (dialed, accepted *net.TCPConn, l net.Listener) {
	t.Helper()
	l = server.in.Listen(t, net.ListenConfig{}, "tcp", to.String())
	client.in.Do(t, func() (err error) {
		dialed, err = client.dialHere(to)
		return err
	})
	conn, err := wait.Accept(l)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _, _ = dialed.Close(), conn.Close() })
	wait.Limit(dialed)
	return dialed, conn.(*net.TCPConn), l
}

func sendByte(from, to net.Conn) error {
	_, writeErr := from.Write([]byte{1})
	deadlineErr := to.SetReadDeadline(time.Now().Add(nettest.Timeout))
	_, readErr := to.Read(make([]byte, 1))
	return errors.Join(writeErr, deadlineErr, readErr)
}

// In a pod that joins while it runs, conntrack has missed the handshakes. It either does not know a connection, or
// takes whoever sends next for the client. Whether the pod listens on a connection's port says nothing either.
func TestResetOlderThanFilter(t *testing.T) {
	t.Parallel()
	for _, f := range families {
		t.Run(f.pod.String(), func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			type pair struct{ pod, peer net.Conn }
			var incoming, outgoing []pair
			reuse := setOption(unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)
			for i := range uint16(6) {
				peer, pod, l := openPair(t, caller{in: r.client}, caller{in: r.pod}, at(f.pod, 8080+i))
				incoming = append(incoming, pair{pod, peer})
				pod, peer, _ = openPair(t, caller{in: r.pod, from: at(f.pod, 6060+i), setUp: reuse}, caller{in: r.client}, at(f.client, 80+i))
				outgoing = append(outgoing, pair{pod, peer})
				if i >= 3 {
					_ = l.Close()
					r.serve(6060 + i)
				}
			}
			r.apply("")
			for i, c := range slices.Concat(incoming, outgoing) {
				if i%3 == 1 && sendByte(c.pod, c.peer) != nil || i%3 == 2 && sendByte(c.peer, c.pod) != nil {
					t.Fatalf("connection %d carries no data", i)
				}
			}
			open, err := r.filter("").ListOpen(connection.List, r.pod.Path)
			if len(open) != len(incoming) || open[0].Port != 8080 || err != nil {
				t.Errorf("ListOpen returned %v, %v", open, err)
			}
			reset := map[string]net.Conn{}
			for _, c := range incoming {
				reset[c.pod.LocalAddr().String()] = c.peer
			}
			r.expectResets("*=none", nil, reset)
			for _, c := range outgoing {
				if err := sendByte(c.peer, c.pod); err != nil {
					t.Errorf("the outgoing connection from %s: %v", c.pod.LocalAddr(), err)
				}
			}
		})
	}
}

// If the kernel cannot tell who opened an older connection, the connection is reset. It is not listed as a client.
func TestResetUnknownDirection(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	pod, peer, _ := openPair(t, caller{in: r.pod}, caller{in: r.client}, at(ipv4.client, 80))
	runNft(t, r.pod, "add table inet app", "add chain inet app out { type filter hook output priority 0; policy drop; }")
	if _, err := pod.Write([]byte("counted twice")); err != nil {
		t.Fatal(err)
	}
	runNft(t, r.pod, "delete table inet app")
	if open, err := r.apply("").ListOpen(connection.List, r.pod.Path); len(open) > 0 || err != nil {
		t.Errorf("ListOpen returned %v, %v", open, err)
	}
	if got, err := r.apply("*=none").ResetRefused(r.pod.Path); got != 1 || err != nil {
		t.Fatalf("reset %d connections, %v; want 1", got, err)
	}
	if _, err := io.ReadAll(peer); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}

// startHandshake returns a client of port 8080 whose last ACK is dropped by the node's table "delay".
func (r *rig) startHandshake() (conn net.Conn) {
	r.t.Helper()
	r.apply("")
	runNft(r.t, r.node, "add table inet delay", "add chain inet delay pass { type filter hook forward priority 0; }", "add rule inet delay pass tcp flags == ack drop")
	r.client.Do(r.t, func() (err error) {
		conn, err = caller{}.dialHere(at(ipv4.pod, 8080))
		return err
	})
	r.t.Cleanup(func() { _ = conn.Close() })
	wait.Until(r.t, "a handshake in progress", r.hasHandshake)
	return conn
}

func (r *rig) hasHandshake() bool {
	return strings.Contains(r.pod.Exec(r.t, "ss", "-tn", "state", "syn-recv"), ":8080")
}

// A client that got its SYN-ACK under the old rule cannot complete the handshake under the new rule.
func TestResetHandshake(t *testing.T) {
	t.Parallel()
	r := newRig(t, 8080)
	conn := r.startHandshake()
	if got, err := r.apply("*=none").ResetRefused(r.pod.Path); got != 1 || err != nil {
		t.Errorf("reset %d connections, %v; want 1", got, err)
	}
	runNft(t, r.node, "delete table inet delay")
	if err := echo(conn); !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("got %v, want a reset", err)
	}
}
