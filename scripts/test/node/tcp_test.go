package node

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"

	"github.com/portolan-mesh/portolan/scripts/harness/answer"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/streamtest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A raw TCP connection reaches a tcp port, even if the server sends first. On any other port Envoy resets the
// connection at its first bytes, or closes it after a timeout if the client sends nothing, and never sends HTTP on it.
// The metrics count these connections as failed calls of the port.
func TestRawTCP(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{"--metrics-address=" + metricsAddress}})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 5432, 1)

	t.Run("tcp port", func(t *testing.T) {
		for _, name := range []string{"payments.aether.internal", "payments.default.aether.internal"} {
			got, err := client.TCP(t.Context(), name+":5432", "hello")
			if err != nil {
				t.Fatal(err)
			}
			want := answer.TCP{Banner: "hello from payments-1 port 5432", Echo: "hello", Lines: 1}
			if diff := cmp.Diff(want, got, cmpopts.IgnoreFields(answer.TCP{}, "Millis")); diff != "" {
				t.Errorf("%s (-want +got):\n%s", name, diff)
			}
		}
	})
	for name, port := range map[string]string{"http port": "8080", "h2 port": "9090", "unserved port": "7777"} {
		t.Run(name+", bytes", func(t *testing.T) {
			got, err := client.TCP(t.Context(), "-client-first", "payments.aether.internal:"+port, "\x16\x03hello")
			if err != nil {
				t.Fatal(err)
			}
			if got.Banner != "" || !strings.Contains(got.Error, "reset") {
				t.Errorf("%+v, want a reset and no byte", got)
			}
		})
	}
	if got := timeoutCounters(t, n); len(got) > 0 {
		t.Errorf("Envoy waited before it reset: %v", got)
	}
	t.Run("http port, no bytes", func(t *testing.T) {
		got, err := client.TCP(t.Context(), "-timeout", "3s", "payments.aether.internal:8080")
		if err != nil {
			t.Fatal(err)
		}
		if got.Banner != "" || !strings.Contains(got.Error, "timeout") {
			t.Errorf("%+v, want a timeout and no byte", got)
		}
	})
	wait.For(t, func() string {
		page := scrapeMetrics(t, "http://"+metricsAddress+"/metrics")
		for _, series := range []string{
			`destination_service="payments",port="8080",protocol="http",failure="not http",code="NR"} 1`,
			`:8080",reason="no request"} 1`,
			`destination_service="payments",port="9090",protocol="h2",failure="not http",code="NR"} 1`,
			`:7777",reason="not http"} 1`,
		} {
			if !strings.Contains(page, series+"\n") {
				return "the metrics lack " + series
			}
		}
		return ""
	})
}

// The server's network disappears, and the client then sends. The registrar resets Envoy's connections, for which the
// kernel would take a quarter of an hour: first those with an HTTP request, and then those of raw TCP. That holds for a mesh
// hostname, a pod IP, and a Service with or without an endpoint outside the mesh. Readers at both ends get a reset.
func TestRawTCPServerDisappears(t *testing.T) {
	c := startAccessCluster(t, shop)
	s, outsider := c.addStreamScene(t, "lost"), c.addOutsider(t, "outsider")
	serveInPod(t, s.server.Pod, ":8080", func(http.ResponseWriter, *http.Request) {})
	mixed := c.addService(t, "mixed", s.server.Pod, outsider)
	pairs := s.connectAll(t)
	for _, address := range mixed.Addresses(81) {
		pairs[streamPath(address)] = s.listener.Connect(t, s.client.Netns, address)
	}
	// Each of these connections has a pooled connection to the server behind it.
	callers, host := map[streamPath]net.Conn{}, s.server.meshName+":8080"
	for _, path := range []streamPath{byService, byHostname} {
		wait.Until(t, "the HTTP port responds by "+string(path), func() bool {
			conn, err := node.Dial(t.Context(), s.client.Netns, "tcp", s.findAddress(path, 8080))
			if err != nil { // the port counts as closed until the registrar has seen the new listener
				return false
			}
			t.Cleanup(func() { _ = conn.Close() })
			callers[path] = conn
			return tryHTTP(t.Context(), conn, host) == admitted
		})
	}

	inPod(t, s.server.Pod, "ip", "link", "set", "eth0", "down")
	var failedRequests atomic.Int64
	var running sync.WaitGroup
	for path, conn := range callers {
		running.Go(func() {
			_ = conn.SetDeadline(time.Now().Add(streamtest.Timeout))
			if got := tryHTTP(t.Context(), conn, host); !strings.Contains(string(got), "503") {
				t.Errorf("%s: the request got %s, want a 503", path, got)
			}
			failedRequests.Add(1)
		})
	}
	for path, p := range pairs {
		running.Go(func() {
			_, err := io.WriteString(p.Client, "hello\n")
			if got := streamtest.Read(p.Client); err != nil || got.End != streamtest.Reset {
				t.Errorf("%s: the client got %v (%v), want a reset", path, got, err)
			}
			if int(failedRequests.Load()) < len(callers) {
				t.Errorf("%s: raw TCP failed before the HTTP requests", path)
			}
			if got := streamtest.Read(p.Server); got.End != streamtest.Reset {
				t.Errorf("%s: the server got %v, want a reset", path, got)
			}
		})
	}
	running.Wait()
}

// connect() to a tcp port is refused while no pod is ready there, even from a pod that has just started, and succeeds
// as soon as one is ready. The service's other ports are not affected.
func TestClosedTCPPort(t *testing.T) {
	n := startNode(t, node.Options{})
	const refused = "connection refused"
	server := addPod(t, n, paymentsPod("payments-1", "8080,5432=tcp", "http:8080"))
	waitHealthy(t, n, 8080, 1)
	client := addClient(t, n, "client")
	const target = "payments.aether.internal:5432"
	if _, err := client.TCP(t.Context(), target); err == nil || !strings.Contains(err.Error(), refused) {
		t.Errorf("no server listens: %v, want %q", err, refused)
	}
	late := addClient(t, n, "late") // the port is also refused in a new pod
	if _, err := late.TCP(t.Context(), target); err == nil || !strings.Contains(err.Error(), refused) {
		t.Errorf("no server listens, from a new pod: %v, want %q", err, refused)
	}
	database, err := server.Serve(t.Context(), node.Server{Container: "database", Listen: []string{"tcp:5432"}})
	if err != nil {
		t.Fatal(err)
	}
	for _, p := range []*node.Pod{client, late} {
		wait.Within(t, readyTimeout, func() string {
			if got, err := p.TCP(t.Context(), target); err != nil || got.Banner != "hello from payments-1 port 5432" {
				return fmt.Sprintf("%s: a server listens: %+v (%v)", p.Spec.Name, got, err)
			}
			return ""
		})
	}
	if err := database.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, readyTimeout, func() string {
		if _, err := client.TCP(t.Context(), target); err == nil || !strings.Contains(err.Error(), refused) {
			return fmt.Sprintf("the server has stopped: %v, want %q", err, refused)
		}
		return ""
	})
	if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.String() != "200 payments-1:8080" {
		t.Errorf("the HTTP port: %s (%v)", got, err)
	}
	// No pod serves the port anymore, and the registrar that knew the port exits.
	addPod(t, n, paymentsPod("payments-2", "8080", "http:8080"))
	waitHealthy(t, n, 8080, 2)
	if err := server.Delete(t.Context()); err != nil {
		t.Fatal(err)
	}
	waitHealthy(t, n, 8080, 1)
	if err := errors.Join(n.Registrar.Kill(), n.StartRegistrar(t.Context()), n.WaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	after := addClient(t, n, "after")
	for _, p := range []*node.Pod{client, after} {
		if _, err := p.TCP(t.Context(), target); err == nil || !strings.Contains(err.Error(), refused) {
			t.Errorf("%s: no pod has the port since before a restart: %v, want %q", p.Spec.Name, err, refused)
		}
	}
}

// UDP to a service is refused: the client gets the error when it sends a second datagram.
func TestUDPIsRefused(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	for _, kind := range []string{"A", "AAAA"} {
		vip, err := client.Lookup(t.Context(), "-type", kind, "payments.aether.internal")
		if err != nil || len(vip.Addresses) != 1 {
			t.Fatalf("%s: %+v (%v)", kind, vip, err)
		}
		_, err = client.Exec(t.Context(), "bash", "-c", `exec 3<>/dev/udp/$0/5432 && printf 1 >&3 && { printf 2 >&3; exit 3; }`, vip.Addresses[0])
		if err == nil || !strings.Contains(err.Error(), "Connection refused") {
			t.Errorf("%s: %v, want the second datagram refused", vip.Addresses[0], err)
		}
	}
}
