package wire_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"syscall"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The kernel resets a connection that is closed with unread data, such as the session tickets of
// TLS 1.3. The other side still receives what was written before the close. This test also fails
// if Envoy removes the runtime flags that the bootstrap sets for it.
func TestWireTCPCloseWithUnreadData(t *testing.T) {
	t.Parallel()
	const line, rounds = "the last line\n", 50
	writeAndClose := func(c *net.TCPConn) {
		if err := awaitReadable(c); err != nil {
			t.Error(err)
		}
		_, _ = io.WriteString(c, line)
		_ = c.Close()
	}
	for _, closer := range []string{"client", "server"} {
		t.Run(closer, func(t *testing.T) {
			t.Parallel()
			received := make(chan string, 1)
			greetAndRead := func(c *net.TCPConn) {
				_ = c.SetDeadline(time.Now().Add(waitTimeout))
				_, _ = io.WriteString(c, "never read")
				data, _ := io.ReadAll(c) // a direct connection reports the reset after the data
				_ = c.Close()
				received <- string(data)
			}
			clientScript, serverScript := writeAndClose, greetAndRead
			if closer == "server" {
				clientScript, serverScript = serverScript, clientScript
			}
			_, client, _ := newDatabaseMesh(t, serverScript)
			for round := range rounds {
				c, err := client.DialContext(t.Context(), "tcp", "198.18.0.10:5432")
				if err != nil {
					t.Fatal(err)
				}
				clientScript(c.(*net.TCPConn))
				if got := <-received; got != line {
					t.Fatalf("connection %d delivered %q, want %q", round, got, line)
				}
			}
		})
	}
}

// Envoy loses a half-close if its TLS socket is full, which two plain Envoys show too. If this test fails, Envoy may have
// fixed that: remove the fixed send buffer, and the limit from README and docs/reference/protocols.md.
func TestEnvoyLosesClose(t *testing.T) {
	t.Parallel()
	out, _ := wiretest.NewLab(t).Node.Run(t.Context(), "python3", repo.Path("testdata/envoy-lost-close/reproduce.py"), wiretest.Binary(t))
	if !regexp.MustCompile(`(?m)^[1-9]\d* uploads got no EOF, .* [1-9]\d* times$`).MatchString(out) {
		t.Errorf("the reproduction printed:\n%s", out)
	}
}

// A client may write and close before the mesh has connected to the application. The application
// still gets the connection, all data and the close.
func TestWireTCPCloseBeforeConnect(t *testing.T) {
	t.Parallel()
	received := make(chan int64, 1)
	_, client, _ := newDatabaseMesh(t, func(c *net.TCPConn) {
		n, _ := io.Copy(io.Discard, c)
		received <- n
	})
	timeout := time.After(waitTimeout)
	for round := range 100 {
		size := []int64{0, 1, 20 << 10, 1 << 20}[round%4]
		c, err := client.DialContext(t.Context(), "tcp", "198.18.0.10:5432")
		if err != nil {
			t.Fatal(err)
		}
		_, _ = c.Write(make([]byte, size))
		_ = c.Close()
		select {
		case n := <-received:
			if n != size {
				t.Fatalf("connection %d delivered %d of %d bytes", round, n, size)
			}
		case <-timeout:
			t.Fatalf("the application did not see connection %d close after %d bytes", round, size)
		}
	}
}

// awaitReadable waits until the connection has data, and leaves the data unread.
func awaitReadable(c *net.TCPConn) error {
	_ = c.SetDeadline(time.Now().Add(waitTimeout))
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Read(func(fd uintptr) bool {
		_, _, err := syscall.Recvfrom(int(fd), make([]byte, 1), syscall.MSG_PEEK)
		return err == nil
	})
}

// If the application closes its connection instead of responding, as nginx may when it reloads, or
// responds with something other than HTTP, the mesh's response has a reason.
func TestWireNoResponseHasReason(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	client, pod := m.addPod("client", "client", ""), m.addPod("payments-1", "payments", "8080 8081")
	for address, response := range map[string]string{"0.0.0.0:8080": "", "0.0.0.0:8081": "-ERR unknown command\r\n"} {
		pod.ServeTCP(t, address, func(c *net.TCPConn) {
			if awaitReadable(c) == nil {
				_, _ = io.WriteString(c, response)
			}
		})
	}
	m.setService(service{name: "payments", ports: "8080 8081"})
	m.setEndpoints("payments."+domain, pod)
	m.setEndpoints("payments."+domain+":8081", pod)
	m.xds.Sync()
	for _, tt := range []struct {
		port, reason string
		status       int
	}{
		{"8080", "connection ended without an answer", http.StatusServiceUnavailable},
		{"8081", "protocol: invalid response", http.StatusBadGateway},
	} {
		got := m.sendRequest(client.newHTTP1Client(t), "payments."+domain+":"+tt.port)
		if reason := got.header.Get(resource.ReasonHeader); got.status != tt.status || reason != tt.reason {
			t.Errorf("port %s: got %d with the reason %q, want %d with %q", tt.port, got.status, reason, tt.status, tt.reason)
		}
	}
}

// A drain closes its remaining connections without notice, and a request that is sent at that moment gets a 503. The
// client's Envoy must therefore close idle connections before the default drain time has passed.
func TestWireClientClosesIdleConnectionBeforeDrainEnds(t *testing.T) {
	t.Parallel()
	m := newMesh(t, "--drain-time-s", "30")
	const prefix = "cluster.payments_aether_internal.upstream_cx_"
	drainIdleConnections(t, m, (*meshPod).newHTTP1Client, (*meshPod).newH2CClient)
	wait.Within(t, time.Minute, func() string {
		if got := m.envoy.Stat(prefix + "destroy"); got != 2 {
			return fmt.Sprintf("%d of 2 idle connections are closed", got)
		}
		return ""
	})
	if got := m.envoy.Stat(prefix + "destroy_remote"); got != 0 {
		t.Errorf("the server's Envoy closed %d idle connections", got)
	}
}

// The server's Envoy discards all data while it delays a close, and the client's Envoy does not learn of the delay.
// A drain must therefore close an idle connection without one, or the next request on it would get a 503.
// This test also fails if Envoy removes the runtime flag that the bootstrap sets for it.
func TestWireDrainClosesIdleConnectionWithoutDelay(t *testing.T) {
	t.Parallel()
	// Envoy would drain idle connections in the last third of this time, if that is longer than 5 seconds.
	m := newMesh(t, "--drain-time-s", "21")
	m.edit = func(r proto.Message) { // the client keeps idle connections for longer than the drain time
		if c, ok := r.(*clusterv3.Cluster); ok && c.GetName() == "payments."+domain {
			c.TypedExtensionProtocolOptions = nil
		}
	}
	drainIdleConnections(t, m, (*meshPod).newHTTP1Client)
	m.envoy.Eventually("the idle connection is closed", func() bool {
		return m.envoy.Stat("cluster.payments_aether_internal.upstream_cx_destroy_remote") == 1
	})
	if got := m.envoy.Stat("http.in_http.downstream_cx_drain_close"); got != 0 {
		t.Errorf("the connection manager closed %d idle connections, and it always delays a close", got)
	}
}

// drainIdleConnections sends a request with each client, and then replaces the filter chain of Envoy's pooled connections.
func drainIdleConnections(t *testing.T, m *mesh, newClients ...func(*meshPod, testing.TB) *http.Client) {
	t.Helper()
	client, pod := m.addPod("client", "client", ""), m.addPod("payments-1", "payments", "8080")
	pod.ServeHTTP(t, "0.0.0.0:8080", newTickHandler("8080"))
	m.setService(service{name: "payments", ports: "8080"})
	m.setEndpoints("payments."+domain, pod)
	m.xds.Sync()
	for _, newClient := range newClients {
		if got := m.sendRequest(newClient(client, t), "payments."+domain); got.status != http.StatusOK {
			t.Fatalf("got %d before the drain", got.status)
		}
	}
	pod.spec.Ports = resourcetest.ParsePorts(t, "8080 9090")
	m.setListeners(pod)
	m.xds.Sync()
}
