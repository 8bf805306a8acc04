package connection_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func selectInbound(path string, to ...netip.Addr) connection.Inbound {
	return connection.Inbound{Path: path, Ports: []uint16{15008}, To: to}
}

// TestMain fails without root: these tests make network namespaces, and skipped tests would
// prove nothing. Fuzzing needs no sandbox, and does not work in one.
func TestMain(m *testing.M) {
	if os.Geteuid() != 0 {
		fmt.Fprintln(os.Stderr, "the tests of connection make network namespaces: run them as root")
		os.Exit(1)
	}
	os.Exit(m.Run())
}

// The peers of the port get a reset, in both families and on a dual-stack listener. The
// peers of other ports and the listener are not affected.
func TestReset(t *testing.T) {
	pod := netnstest.New(t)
	for _, row := range []struct{ network, listen, dial string }{
		{"tcp4", "127.0.0.1", "127.0.0.1"},
		{"tcp6", "::1", "::1"},
		{"tcp", "::", "127.0.0.1"},
	} {
		t.Run(row.network, func(t *testing.T) {
			ours, _ := connectInPod(t, pod, row.network, net.JoinHostPort(row.listen, "15008"), net.JoinHostPort(row.dial, "15008"))
			others, _ := connectInPod(t, pod, row.network, net.JoinHostPort(row.listen, "9090"), net.JoinHostPort(row.dial, "9090"))
			if n, err := selectInbound(pod.Path).Count(); err != nil || n != 1 {
				t.Errorf("%d connections, %v, want 1", n, err)
			}
			ended, err := selectInbound(pod.Path).Reset(10 * time.Second)
			if err != nil || ended != 1 {
				t.Fatalf("ended %d connections, %v, want 1", ended, err)
			}
			if n, err := selectInbound(pod.Path).Count(); err != nil || n != 0 {
				t.Errorf("%d connections after a reset, %v", n, err)
			}
			if err := tryRead(t, ours, time.Minute); !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("the peer got %v, want a reset", err)
			}
			if err := tryRead(t, others, moment); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Errorf("the peer of another port got %v, want nothing", err)
			}
			var again net.Conn
			pod.Do(t, func() (err error) {
				again, err = net.Dial(row.network, net.JoinHostPort(row.dial, "15008"))
				return err
			})
			_ = again.Close()
		})
	}
	if _, err := selectInbound("/run/netns/missing").Reset(0); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a namespace that is not there: %v, want os.ErrNotExist", err)
	}
}

// A connection on which the pod still has to respond is reset after the peer has read the response, or after the
// timeout.
func TestResetWaitsForResponses(t *testing.T) {
	for _, timeout := range []time.Duration{time.Minute, 0} {
		pod := netnstest.New(t)
		client, server := connectInPod(t, pod, "tcp4", "127.0.0.1:15008", "127.0.0.1:15008")
		// The kernel measures idle time in clock ticks.
		if err := tryRead(t, client, moment); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Fatal(err)
		}
		if _, err := client.Write([]byte("?")); err != nil {
			t.Fatal(err)
		}
		if _, err := server.Read(make([]byte, 1)); err != nil {
			t.Fatal(err)
		}
		reset := make(chan error, 1)
		go func() {
			_, err := selectInbound(pod.Path).Reset(timeout)
			reset <- err
		}()
		if timeout > 0 {
			if err := tryRead(t, client, moment); !errors.Is(err, os.ErrDeadlineExceeded) {
				t.Fatalf("before the answer the peer got %v, want nothing", err)
			}
			if _, err := server.Write([]byte("!")); err != nil {
				t.Fatal(err)
			}
			if err := tryRead(t, client, time.Minute); err != nil {
				t.Errorf("instead of the answer the peer got %v", err)
			}
		}
		if err := <-reset; err != nil {
			t.Error(err)
		}
		if err := tryRead(t, client, time.Minute); !errors.Is(err, syscall.ECONNRESET) {
			t.Errorf("the peer got %v, want a reset", err)
		}
	}
}

// AwaitIdle waits until the last connection is closed on both sides or its context is done.
// Connections to other ports do not matter.
func TestAwaitIdle(t *testing.T) {
	pod := netnstest.New(t)
	connectInPod(t, pod, "tcp4", "127.0.0.1:9090", "127.0.0.1:9090")
	over, end := context.WithCancel(t.Context())
	end()
	left := func(want int) {
		t.Helper()
		if got, err := selectInbound(pod.Path).AwaitIdle(over); err != nil || got != want {
			t.Errorf("%d connections, %v, want %d", got, err, want)
		}
	}
	left(0)
	client4, server4 := connectInPod(t, pod, "tcp4", "127.0.0.1:15008", "127.0.0.1:15008")
	client6, server6 := connectInPod(t, pod, "tcp6", "[::1]:15008", "[::1]:15008")
	left(2)
	if err := client4.Close(); err != nil {
		t.Fatal(err)
	}
	left(2) // the server may still send
	idle := make(chan error, 1)
	go func() {
		_, err := selectInbound(pod.Path).AwaitIdle(t.Context())
		idle <- err
	}()
	if err := errors.Join(server4.Close(), client6.Close(), server6.Close()); err != nil {
		t.Fatal(err)
	}
	if err := <-idle; err != nil {
		t.Error(err)
	}
	left(0)
}

// After Refuse, even if it is repeated, connections from outside are refused as on a port
// without a listener, in both families. Open connections and other ports continue to work.
func TestRefuse(t *testing.T) {
	for network, address := range map[string]string{"tcp4": "10.0.0.2", "tcp6": "fd00::2"} {
		t.Run(network, func(t *testing.T) {
			pod, outside := netnstest.New(t), netnstest.New(t)
			netnstest.Connect(t, "eth0",
				netnstest.End{In: pod, Addrs: []string{"10.0.0.2/24", "fd00::2/64"}},
				netnstest.End{In: outside, Addrs: []string{"10.0.0.1/24", "fd00::1/64"}})
			dial := func(port string) (net.Conn, error) { return dialFrom(t, outside, address, port) }
			listener := pod.Listen(t, net.ListenConfig{}, network, net.JoinHostPort(address, "15008"))
			pod.Listen(t, net.ListenConfig{}, network, net.JoinHostPort(address, "9090"))
			client, err := dial("15008")
			if err != nil {
				t.Fatal(err)
			}
			server, err := wait.Accept(listener)
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = server.Close() }()
			for range 2 {
				if err := selectInbound(pod.Path).Refuse(); err != nil {
					t.Fatal(err)
				}
				if _, err := dial("15008"); !errors.Is(err, syscall.ECONNREFUSED) {
					t.Errorf("a new connection: %v, want it refused", err)
				}
			}
			if _, err := client.Write([]byte("x")); err != nil {
				t.Error(err)
			}
			if _, err := server.Read(make([]byte, 1)); err != nil {
				t.Errorf("an open connection: %v", err)
			}
			if _, err := dial("9090"); err != nil {
				t.Errorf("another port: %v", err)
			}
			if got := strings.Count(pod.Exec(t, "nft", "list", "table", "inet", connection.Table), "redirect"); got != 1 {
				t.Errorf("%d rules, want 1", got)
			}
		})
	}
	if err := selectInbound("/run/netns/missing").Refuse(); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("a namespace that is not there: %v, want os.ErrNotExist", err)
	}
}

// With an address, End resets the connections to it and refuses new ones there, whatever the family of
// the listener. Another address of the same port continues to work.
func TestEndOfAddress(t *testing.T) {
	for _, row := range []struct{ name, network, ended, other string }{
		{"IPv4", "tcp4", "10.0.0.2", "10.0.0.3"},
		{"IPv6", "tcp6", "fd00::2", "fd00::3"},
		{"IPv4 on a dual-stack listener", "tcp", "10.0.0.2", "10.0.0.3"},
	} {
		t.Run(row.name, func(t *testing.T) {
			pod, outside := netnstest.New(t), netnstest.New(t)
			netnstest.Connect(t, "eth0",
				netnstest.End{In: pod, Addrs: []string{"10.0.0.2/24", "10.0.0.3/24", "fd00::2/64", "fd00::3/64"}},
				netnstest.End{In: outside, Addrs: []string{"10.0.0.1/24", "fd00::1/64"}})
			listener := pod.Listen(t, net.ListenConfig{}, row.network, ":15008")
			call := func(address string) (client, server net.Conn) {
				t.Helper()
				client, err := dialFrom(t, outside, address, "15008")
				if err != nil {
					t.Fatal(err)
				}
				if server, err = wait.Accept(listener); err != nil {
					t.Fatal(err)
				}
				t.Cleanup(func() { _ = server.Close() })
				return client, server
			}
			ended, _ := call(row.ended)
			other, server := call(row.other)
			if err := selectInbound(pod.Path, netip.MustParseAddr(row.ended)).End(); err != nil {
				t.Fatal(err)
			}
			if err := tryRead(t, ended, time.Minute); !errors.Is(err, syscall.ECONNRESET) {
				t.Errorf("the peer got %v, want a reset", err)
			}
			if _, err := dialFrom(t, outside, row.ended, "15008"); !errors.Is(err, syscall.ECONNREFUSED) {
				t.Errorf("a new connection: %v, want it refused", err)
			}
			if _, err := server.Write([]byte("x")); err != nil {
				t.Error(err)
			}
			if err := tryRead(t, other, time.Minute); err != nil {
				t.Errorf("the peer of the other address got %v", err)
			}
			call(row.other)
		})
	}
}

// dialFrom connects from a namespace to an address and port.
func dialFrom(t *testing.T, from *netnstest.Namespace, address, port string) (conn net.Conn, err error) {
	t.Helper()
	from.Do(t, func() error {
		conn, err = net.DialTimeout("tcp", net.JoinHostPort(address, port), 10*time.Second)
		return nil
	})
	if err == nil {
		t.Cleanup(func() { _ = conn.Close() })
	}
	return conn, err
}

// connectInPod opens a connection in the pod.
func connectInPod(t *testing.T, pod *netnstest.Namespace, network, listen, dial string) (client, server net.Conn) {
	t.Helper()
	listener := pod.Listen(t, net.ListenConfig{}, network, listen)
	t.Cleanup(func() { _ = listener.Close() })
	return dialAndAccept(t, pod, listener, func() (net.Conn, error) { return net.Dial(network, dial) })
}

// dialAndAccept connects to a listener from inside the pod, and returns both ends.
func dialAndAccept(t *testing.T, pod *netnstest.Namespace, listener net.Listener, dial func() (net.Conn, error)) (client, server net.Conn) {
	t.Helper()
	pod.Do(t, func() (err error) {
		client, err = dial()
		return err
	})
	t.Cleanup(func() { _ = client.Close() })
	wait.Limit(client)
	server, err := wait.Accept(listener)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = server.Close() })
	return client, server
}

// moment is how long a test waits to check that a peer receives nothing.
const moment = 100 * time.Millisecond

// tryRead returns the error of a read that waits this long.
func tryRead(t *testing.T, conn net.Conn, timeout time.Duration) error {
	t.Helper()
	if err := conn.SetReadDeadline(time.Now().Add(timeout)); err != nil {
		t.Fatal(err)
	}
	_, err := conn.Read(make([]byte, 1))
	return err
}
