package wire_test

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	clusterv3 "github.com/envoyproxy/go-control-plane/envoy/config/cluster/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// Envoy loses a half-close if its TLS socket is full, which two plain Envoys show too. If this test fails, Envoy may have
// fixed that: remove the fixed send buffer, and the limit from README and docs/reference/protocols.md.
func TestEnvoyLosesClose(t *testing.T) {
	t.Parallel()
	out, _ := wiretest.NewLab(t).Node.Run(t.Context(), "python3", repo.Path("testdata/envoy-lost-close/reproduce.py"), wiretest.Binary(t))
	if !regexp.MustCompile(`(?m)^[1-9]\d* uploads got no EOF, .* [1-9]\d* times$`).MatchString(out) {
		t.Errorf("the reproduction printed:\n%s", out)
	}
}

// A client's first bytes and its FIN reach the server of an HTTP port even if Envoy sees both together, and even if the bytes could
// begin a request. For that, the module changes the socket's subscription in Envoy's epoll instance.
func TestWireEndBeforeInspection(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	client, server, at := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web"), m.clusterIP(1, httpPort)
	server.ServeTCP(t, ":8443", func(c *net.TCPConn) {
		got, err := io.ReadAll(c)
		_, _ = fmt.Fprint(c, len(got), err)
	})
	m.setKubePort(at, "web", m.endpointAt(server, 8443))
	for _, text := range []string{tlsHello, "queue.depth 42 1700000000\n", "h", "hello world", "PRI * HTTP/2.0\r\n", strings.Repeat("a", 40<<10)} {
		for _, when := range []string{"before accept", "after accept", "after the data"} {
			var c net.Conn
			early := map[string]string{"after the data": text}[when]
			if when != "before accept" {
				c = client.dialAndSend(t, at.String(), early)
				m.envoy.Eventually("Envoy accepts the connection", func() bool {
					return m.envoy.Stat("listener.out_http.downstream_pre_cx_active")+m.envoy.Stat("listener.out_http.downstream_cx_active") == 1
				})
			}
			resume := m.envoy.Pause()
			if c == nil {
				c = client.dialAndSend(t, at.String(), "")
			}
			_, writeErr := io.WriteString(c, text[len(early):])
			closeErr := c.(*net.TCPConn).CloseWrite()
			resume()
			got, readErr := io.ReadAll(c)
			if want, err := fmt.Sprint(len(text), nil), errors.Join(writeErr, closeErr, readErr); err != nil || string(got) != want {
				t.Errorf("%.20q, FIN %s: the server reports %q (%v), want %q", text, when, got, err, want)
			}
			m.envoy.Eventually("Envoy closes the connection", func() bool { return m.envoy.Stat("listener.out_http.downstream_cx_active") == 0 })
		}
	}
}

// A server outside the mesh cannot switch its client to frames, for example by echoing a greeting.
func TestWireUnmeshedGreeting(t *testing.T) {
	t.Parallel()
	const greeting = "\xf7\x9c\x00portolan\x00\xe1\x5b\x01\x010123456789abcdef"
	m := newKubeMesh(t, false)
	client, server, at := m.addUnnamedPod("client", "client"), m.addPlainPod(), m.clusterIP(1, 5432)
	server.ServeTCP(t, ":5432", func(c *net.TCPConn) { _, _ = io.CopyN(c, c, int64(len(greeting))) })
	m.setKubePort(at, "web", m.endpointAt(server, 5432))
	if got, err := io.ReadAll(client.dialAndSend(t, at.String(), greeting)); string(got) != greeting || err != nil {
		t.Errorf("the client got %q (%v), want its own bytes", got, err)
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
	pod.spec.OwnNames = append(pod.spec.OwnNames, "other."+domain)
	m.setListeners(pod)
	m.xds.Sync()
}
