package wire_test

import (
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/common/expfmt"
	prometheusmodel "github.com/prometheus/common/model"

	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
)

// Each refusal has its reason in a header. Envoy counts every call on both sides, and logs failed calls where
// they enter the mesh.
func TestWireCalls(t *testing.T) {
	t.Parallel()
	m := newMesh(t, "--file-flush-interval-msec", "50")
	client := m.addPod("client", "client", "")
	const served = "8080 9090=h2 5432=tcp 6379=tcp"
	pod := m.addPod("payments-1", "payments", served)
	pod.ServeHTTP(t, "0.0.0.0:8080", wiretest.Echo("web"))
	pod.ServeTCP(t, "0.0.0.0:5432", func(c *net.TCPConn) { _, _ = io.Copy(c, c) })
	vip := netip.MustParseAddr("198.18.0.10")
	m.setService(service{name: "payments", ports: served, vip: vip})
	m.setService(service{name: "other", ports: "8080"})
	m.setService(service{name: "empty", ports: "8080"})
	for _, name := range []string{"payments.aether.internal", "payments.aether.internal:9090", "other.aether.internal", "198.18.0.10:5432"} {
		m.setEndpoints(name, pod)
	}
	m.setEndpoints("empty.aether.internal")
	m.setEndpoints("198.18.0.10:6379")
	m.lab.RedirectTCP(client.Pod, resourcetest.VIPRanges(), netip.AddrPortFrom(vip, 5432), netip.AddrPortFrom(vip, 6379))
	m.xds.Sync()

	http1 := client.newHTTP1Client(t)
	for _, tt := range []struct {
		authority string
		status    int
		reason    string
	}{
		{"payments.aether.internal", 200, ""},
		{"payments.aether.internal:9090", 503, "application not reached"},
		{"payments.aether.internal:7777", 503, "no such port"},
		{"empty.aether.internal", 503, "no ready pod"},
		{"nosuch.aether.internal", 503, "no such name or port"},
		{"other.aether.internal", 503, "not allowed: certificate refused"},
		{"evil.com", 404, "no such name"},
	} {
		got := m.sendRequest(http1, tt.authority)
		if reason := got.header.Get(resource.ReasonHeader); got.status != tt.status || reason != tt.reason {
			t.Errorf("%s: got %d %q, want %d %q", tt.authority, got.status, reason, tt.status, tt.reason)
		}
	}
	grpc := m.sendRequest(client.newH2CClient(t), "payments.aether.internal:7778", func(r *http.Request) { r.Header.Set("Content-Type", "application/grpc") })
	if grpc.status != 200 || grpc.header.Get("Grpc-Status") != "14" || grpc.header.Get(resource.ReasonHeader) != "no such port" {
		t.Errorf("a gRPC client gets %d %v", grpc.status, grpc.header)
	}
	open := client.pingEcho(t, "198.18.0.10:5432")
	if c, err := client.DialContext(t.Context(), "tcp", "198.18.0.10:6379"); err == nil {
		_, _ = io.ReadAll(c)
		_ = c.Close()
	}
	stranger := m.tlsClient("client")
	stranger.conf = wiretest.NewCA(t).Client("spiffe://" + trustDomain + "/ns/default/sa/client")
	stranger.conf.InsecureSkipVerify = true
	stranger.get(t.Context(), pod, "payments.aether.internal", "8080", "http/1.1")

	const from, at = `{call="source|default/client|`, `{call="destination|spiffe://td.test/ns/default/sa/client|`
	m.awaitCallStats(
		`requests`+from+`http://default/payments:8080",code="200",grpc_status=""} 1`,
		`requests`+at+`http://default/payments:8080",code="200",grpc_status=""} 1`,
		`requests`+from+`",code="404",grpc_status=""} 1`,
		`request_duration_count`+from+`http://default/payments:8080"} 1`,
		`refused_requests`+from+`",dialled="payments.aether.internal:7777",reason="no such port"} 1`,
		`refused_requests`+from+`",dialled="payments.aether.internal:7778",reason="no such port"} 1`,
		`refused_connections`+from+`tcp://default/payments:6379",dialled="198.18.0.10:6379",reason="NoHealthyUpstream"} 1`,
		`open_connections`+from+`tcp://default/payments:5432"} 1`,
	)
	_ = open.Close()
	m.awaitCallStats(
		`connections`+at+`tcp://default/payments:5432",code="-"} 1`,
		`open_connections`+from+`tcp://default/payments:5432"} 0`,
		`connections`+from+`tcp://default/payments:5432",code="-"} 1`,
		`connection_sent_bytes`+at+`tcp://default/payments:5432"} 4`,
	)
	want := map[string]string{ // by dialed name
		"payments.aether.internal:9090": "application not reached",
		"payments.aether.internal:7777": "no such port",
		"payments.aether.internal:7778": "no such port",
		"empty.aether.internal":         "no ready pod",
		"nosuch.aether.internal":        "no such name or port",
		"other.aether.internal":         "not allowed: certificate refused",
		"evil.com":                      "no such name",
		"198.18.0.10:6379":              "NoHealthyUpstream",
	}
	m.envoy.Eventually("exactly the failed calls are logged", func() bool { return maps.Equal(m.readLoggedReasons(client), want) })

	page := httptest.NewRecorder()
	nodemetrics.New(nodemetrics.Config{
		Own: prometheus.NewRegistry(), Envoy: m.envoy.AdminSocket, TrustDomain: trustDomain, Log: slog.New(slog.DiscardHandler),
	}).ServeHTTP(page, httptest.NewRequest(http.MethodGet, "/metrics", nil))
	parser := expfmt.NewTextParser(prometheusmodel.LegacyValidation)
	families, err := parser.TextToMetricFamilies(page.Body)
	if err != nil {
		t.Fatalf("Prometheus cannot read the page: %v", err)
	}
	for _, name := range []string{
		"portolan_requests_total", "portolan_request_duration_seconds", "portolan_request_bytes_total", "portolan_response_bytes_total",
		"portolan_connections_total", "portolan_connection_duration_seconds", "portolan_connection_received_bytes_total", "portolan_connection_sent_bytes_total",
		"portolan_open_connections", "portolan_refused_requests_total", "portolan_refused_connections_total",
		"envoy_server_live", "envoy_server_stats_overflow_counter", "envoy_server_stats_overflow_histogram", "envoy_cluster_manager_active_clusters",
	} {
		if f := families[name]; f == nil || strings.HasPrefix(name, "portolan_") && f.GetHelp() == "" {
			t.Errorf("the page lacks %s or its description", name)
		}
	}
	for name := range families {
		if strings.HasPrefix(name, "envoy_cluster_upstream") || strings.HasPrefix(name, "envoy_portolan") {
			t.Errorf("the page has %s", name)
		}
	}
}

// pingEcho connects to an echo port, exchanges four bytes, and returns the connection.
func (p *meshPod) pingEcho(tb testing.TB, address string) net.Conn {
	tb.Helper()
	c, err := p.DialContext(tb.Context(), "tcp", address)
	if err != nil {
		tb.Fatal(err)
	}
	if _, err := io.WriteString(c, "ping"); err != nil {
		tb.Fatal(err)
	}
	if _, err := io.ReadFull(c, make([]byte, 4)); err != nil {
		tb.Fatal(err)
	}
	return c
}

// With accessLog=all, Envoy also logs the calls that succeed. It truncates an invented name to the maximum
// length of a valid name.
func TestWireLogAll(t *testing.T) {
	t.Parallel()
	m := newMeshWith(t, resource.BootstrapParams{AccessLog: resource.LogAll}, "--file-flush-interval-msec", "50")
	client, pod := m.addPod("client", "client", ""), m.addPod("payments-1", "payments", "8080")
	pod.ServeHTTP(t, "0.0.0.0:8080", wiretest.Echo("web"))
	m.setService(service{name: "payments", ports: "8080"})
	m.setEndpoints("payments.aether.internal", pod)
	m.xds.Sync()
	long := strings.Repeat("a", 10_000) + ".example"
	for _, name := range []string{"payments.aether.internal", long} {
		m.sendRequest(client.newHTTP1Client(t), name)
	}
	want := map[string]string{"payments.aether.internal": "", long[:259]: "no such name"}
	m.envoy.Eventually("both calls are logged, and no longer name than DNS has", func() bool { return maps.Equal(m.readLoggedReasons(client), want) })
}

// Names that applications invent do not fill Envoy's memory, and a counter shows that some are missing. Another
// namespace still has room.
func TestWireRefusedBounded(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	c := m.addPod("client", "client", "").newHTTP1Client(t)
	const bound = 1000
	for i := range bound + 100 {
		if got := m.sendRequest(c, fmt.Sprintf("invented-%d.example", i)); got.status != http.StatusNotFound {
			t.Fatalf("got %d", got.status)
		}
	}
	m.envoy.Eventually("the others are counted as missing", func() bool {
		return strings.Contains(m.envoy.Get("/stats/prometheus?filter=stats_overflow"), "envoy_server_stats_overflow_counter{} 100\n")
	})
	if n := strings.Count(m.envoy.Get("/stats/prometheus?filter=^"+stats.Prefix), `dialled="invented-`); n != bound {
		t.Errorf("%d names have statistics, want %d", n, bound)
	}
	other := &meshPod{Pod: m.lab.AddPod(), spec: resourcetest.NewPod(t, "other", "other", "other", "")}
	other.spec.Netns, other.spec.Service.Namespace, other.spec.Identity.Namespace = other.Path, "shop", "shop"
	m.setPod(other)
	m.xds.Sync()
	m.envoy.Eventually("the other namespace's name is counted", func() bool {
		_, _ = tryRequest(other.newHTTP1Client(t), "mistyped.example") // the listener may not be open yet
		return strings.Contains(m.envoy.Get("/stats/prometheus?filter=^"+stats.Prefix), `dialled="mistyped.example"`)
	})
}

// readLoggedReasons returns the reasons in the pod's access log, by dialed name.
func (m *mesh) readLoggedReasons(client *meshPod) map[string]string {
	out := map[string]string{}
	for line := range strings.Lines(m.envoy.Log()) {
		var entry struct{ Source, Dialled, Reason string }
		if json.Unmarshal([]byte(line), &entry) == nil && entry.Source == client.spec.Identity.SPIFFE() {
			out[entry.Dialled] = entry.Reason
		}
	}
	return out
}

// awaitCallStats waits until Envoy has these statistics of calls.
func (m *mesh) awaitCallStats(want ...string) {
	m.Helper()
	for _, line := range want {
		m.envoy.Eventually(line, func() bool {
			return strings.Contains(m.envoy.Get("/stats/prometheus?filter=^"+stats.Prefix), "envoy_"+stats.Prefix+"_"+line+"\n")
		})
	}
}
