package tcpcheck_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"strings"
	"sync"
	"testing"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/host/tcpcheck"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// TestMain gives the tests their own node network.
func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

// Each way in which a network can block a connection has its own result, and a fault that passes is not a failure.
func TestConnectFromPod(t *testing.T) {
	t.Parallel()
	client, server := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: client, Addrs: []string{"10.9.0.1/24", "fd09::1/64"}}, netnstest.End{In: server, Addrs: []string{"10.9.0.2/24", "fd09::2/64"}})
	for number := 1; number <= 5; number++ {
		server.Listen(t, net.ListenConfig{}, "tcp", fmt.Sprint(":", number))
	}
	server.Listen(t, net.ListenConfig{}, "tcp6", "[fd09::2]:7")
	server.Exec(t, "nft", `table inet firewall { chain in { type filter hook input priority 0;
		tcp dport 2 drop
		tcp dport 3 tcp flags == syn numgen inc mod 100 == 0 drop
		tcp dport 4 tcp flags == syn numgen inc mod 100 == 0 reject with tcp reset
		tcp dport 5 reject with icmpx admin-prohibited
	}; }`)
	// With the mark, a test would pass for one of Envoy's connections.
	client.Exec(t, "nft", fmt.Sprintf("table inet capture { chain out { type filter hook output priority 0; tcp flags == syn meta mark %d drop; }; }", capture.Mark))
	var running sync.WaitGroup // t.Parallel would run only as many as there are CPUs
	for to, want := range map[string]model.DialResult{
		"10.9.0.2:1": model.DialConnected, "[fd09::2]:7": model.DialConnected, "10.9.0.2:3": model.DialConnected, "10.9.0.2:4": model.DialConnected,
		"10.9.0.2:2": model.DialTimedOut, "10.9.0.2:6": model.DialRefused, "10.9.0.2:5": model.DialNoRoute, "10.8.0.1:1": model.DialNoRoute,
	} {
		running.Go(func() {
			if got, err := tcpcheck.Connect(t.Context(), client.Path, netip.MustParseAddrPort(to)); got != want || err != nil {
				t.Errorf("%s: %s, %v; want %s", to, got, err, want)
			}
		})
	}
	running.Wait()
}

// From a pod with the mesh's rules, a port counts as connected only if the response has the marker. The application accepts
// nothing.
func TestConnectWithMarker(t *testing.T) {
	t.Parallel()
	client, server := netnstest.New(t), netnstest.New(t)
	netnstest.Connect(t, "eth0", netnstest.End{In: client, Addrs: []string{"10.9.0.1/24"}}, netnstest.End{In: server, Addrs: []string{"10.9.0.2/24", "10.9.0.3/24"}})
	server.Listen(t, net.ListenConfig{}, "tcp4", ":15007")
	server.Listen(t, net.ListenConfig{}, "tcp4", ":15009")
	application := server.Listen(t, net.ListenConfig{}, "tcp4", ":8080")
	server.Exec(t, "nft", "table ip envoy { chain out { type filter hook output priority 0; tcp sport 15007 ip ttl set 192; }; }")
	for n, m := range map[*netnstest.Namespace]capture.Marker{client: {}, server: {Accepted: []netip.Addr{netip.MustParseAddr("10.9.0.2")}}} {
		if _, err := m.Ensure(n.Path); err != nil {
			t.Fatal(err)
		}
	}
	for to, want := range map[string]model.DialResult{
		"10.9.0.2:8080": model.DialConnected, "10.9.0.3:8080": model.DialUnconfirmed, "10.9.0.3:8081": model.DialRefused, "10.9.0.3:15009": model.DialConnected,
	} {
		if got, err := tcpcheck.Connect(t.Context(), client.Path, netip.MustParseAddrPort(to)); got != want || err != nil {
			t.Errorf("%s: %s, %v; want %s", to, got, err, want)
		}
	}
	// The application's first connection is the one that follows the tests, from its own pod.
	server.Do(t, func() error {
		conn, err := net.Dial("tcp4", "127.0.0.1:8080")
		if err == nil {
			t.Cleanup(func() { _ = conn.Close() })
		}
		return err
	})
	if conn, err := wait.Accept(application); err != nil || !strings.HasPrefix(conn.RemoteAddr().String(), "127.") || conn.Close() != nil {
		t.Errorf("the application accepted a test connection (%v)", err)
	}
}

// A test of the port for mesh hostnames sends nothing.
func TestConnectSendsNothing(t *testing.T) {
	t.Parallel()
	pod := netnstest.New(t)
	l := pod.Listen(t, net.ListenConfig{}, "tcp", "127.0.0.1:15008")
	if got, err := tcpcheck.Connect(t.Context(), pod.Path, netip.MustParseAddrPort(l.Addr().String())); got != model.DialConnected {
		t.Fatalf("got %s, %v", got, err)
	}
	conn, err := wait.Accept(l)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if sent, err := io.ReadAll(conn); len(sent) > 0 || err != nil {
		t.Errorf("the server read %q, %v", sent, err)
	}
}

// A test that cannot start or finish is not a failure of the network.
func TestConnectUnknown(t *testing.T) {
	t.Parallel()
	to := netip.MustParseAddrPort("127.0.0.1:1")
	if got, err := tcpcheck.Connect(t.Context(), "/dev/null/netns", to); got != model.DialUnknown || !strings.Contains(fmt.Sprint(err), "/dev/null/netns") {
		t.Errorf("without a namespace: %s, %v", got, err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	if got, err := tcpcheck.Connect(ctx, netnstest.New(t).Path, to); got != model.DialUnknown || err == nil {
		t.Errorf("without time: %s, %v", got, err)
	}
}
