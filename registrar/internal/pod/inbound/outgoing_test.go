package inbound_test

import (
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
)

// Only outgoing connections that are older than a redirect are listed and reset, whether conntrack knows them or not,
// and even if a redirected connection has the same source port.
func TestUncaptured(t *testing.T) {
	t.Parallel()
	for _, f := range families {
		t.Run(f.pod.String(), func(t *testing.T) {
			t.Parallel()
			r := newRig(t, 15004)
			peer, pod := caller{in: r.client}, caller{in: r.pod}
			samePort := caller{in: r.pod, from: at(f.pod, 6060), setUp: setOption(unix.SOL_SOCKET, unix.SO_REUSEADDR, 1)}
			untracked, _, _ := openPair(t, samePort, peer, at(f.client, 80))
			unselected, unselectedServer, _ := openPair(t, pod, peer, at(f.client, 90))
			incoming, accepted, listener := openPair(t, peer, pod, at(f.pod, 7070))
			_ = listener.Close()
			r.apply("")
			tracked, _, _ := openPair(t, pod, peer, at(f.client, 81))
			runNft(t, r.pod, "add table inet app", "add chain inet app out { type nat hook output priority -100; }",
				"add rule inet app out tcp flags == syn tcp dport 80-82 redirect to 15004")
			redirected := []net.Conn{pod.connect(t, at(f.client, 80)), samePort.connect(t, at(f.client, 82))}

			found, err := inbound.ListUncaptured(connection.List, r.pod.Path, func(to netip.AddrPort) bool { return to.Port() != 90 })
			var ports []uint16
			for _, c := range found {
				ports = append(ports, c.Remote.Port())
			}
			if slices.Sort(ports); err != nil || !slices.Equal(ports, []uint16{80, 81}) {
				t.Fatalf("found connections to the ports %v, %v; want 80 and 81", ports, err)
			}
			if err := inbound.ResetUncaptured(r.pod.Path, found[:1]); err != nil {
				t.Fatal(err)
			}
			netnstest.WithoutSocketDestroy(t, func() error { return inbound.ResetUncaptured(r.pod.Path, found[1:]) })
			for _, conn := range []net.Conn{untracked, tracked} {
				if err := echo(conn); !isAborted(err) {
					t.Errorf("the connection to %s got %v, want a reset", conn.RemoteAddr(), err)
				}
			}
			for i, err := range []error{echo(redirected[0]), echo(redirected[1]), sendByte(unselected, unselectedServer), sendByte(incoming, accepted)} {
				if err != nil {
					t.Errorf("other connection %d: %v", i, err)
				}
			}
		})
	}
}

func isAborted(err error) bool {
	return errors.Is(err, unix.ECONNABORTED) || errors.Is(err, unix.ECONNRESET)
}

// A pod that has terminated has no connections.
func TestUncapturedWithoutNamespace(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "gone")
	found, err := inbound.ListUncaptured(connection.List, path, func(netip.AddrPort) bool { return true })
	if err := errors.Join(err, inbound.ResetUncaptured(path, nil)); err != nil || len(found) > 0 {
		t.Errorf("got %v, %v", found, err)
	}
}
