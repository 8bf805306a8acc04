package tcpcheck_test

import (
	"context"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/registrar/internal/host/tcpcheck"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// An address is silent only if neither of the probe's packets gets a response. In particular, a full accept queue is not silent.
// The application accepts no probe.
func TestIsSilent(t *testing.T) {
	t.Parallel()
	client, server := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: client, Addrs: []string{"10.9.0.1/24", "fd09::1/64"}}, netnstest.End{In: server, Addrs: []string{"10.9.0.2/24", "fd09::2/64"}})
	application := server.Listen(t, net.ListenConfig{}, "tcp4", ":1")
	server.Listen(t, net.ListenConfig{}, "tcp4", ":4")
	fillAcceptQueue(t, server, 5)
	server.Exec(t, "nft", `table inet firewall { chain in { type filter hook input priority 0;
		tcp dport 2 drop
		tcp dport 3 ct state new drop
		tcp dport 4 ct state new tcp flags != syn drop
	}; }`)
	var running sync.WaitGroup
	for to, want := range map[string]bool{
		"10.9.0.2:1": false, "10.9.0.2:2": true, "[fd09::2]:2": true, "10.9.0.2:3": true, "10.9.0.2:4": false,
		"10.9.0.2:5": false, "[fd09::2]:5": false, "10.9.0.2:6": false, "10.8.0.1:1": true,
	} {
		running.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			if got := tcpcheck.IsSilent(ctx, client.Path, model.Upstream{To: netip.MustParseAddrPort(to)}); got != want {
				t.Errorf("%s is silent: %t, want %t", to, got, want)
			}
		})
	}
	running.Wait()
	dialFrom(t, server, "127.0.0.1:1")
	if conn, err := wait.Accept(application); err != nil || !strings.HasPrefix(conn.RemoteAddr().String(), "127.") || conn.Close() != nil {
		t.Errorf("the application accepted a probe (%v)", err)
	}
	if tcpcheck.IsSilent(t.Context(), "/dev/null/netns", model.Upstream{To: netip.MustParseAddrPort("10.9.0.2:2")}) {
		t.Error("a probe that cannot be sent counts as silence")
	}
}

// fillAcceptQueue opens a listener that ignores further SYNs.
func fillAcceptQueue(t *testing.T, n *netnstest.Namespace, port int) {
	t.Helper()
	n.Do(t, func() error {
		fd, err := unix.Socket(unix.AF_INET6, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		if err != nil {
			return err
		}
		t.Cleanup(func() { _ = unix.Close(fd) })
		if err := unix.Bind(fd, &unix.SockaddrInet6{Port: port}); err != nil {
			return err
		}
		return unix.Listen(fd, 0)
	})
	dialFrom(t, n, netip.AddrPortFrom(netip.IPv6Loopback(), uint16(port)).String())
}

func dialFrom(t *testing.T, n *netnstest.Namespace, address string) {
	t.Helper()
	n.Do(t, func() error {
		conn, err := net.Dial("tcp", address)
		if err == nil {
			t.Cleanup(func() { _ = conn.Close() })
		}
		return err
	})
}
