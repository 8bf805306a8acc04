package wire_test

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// costVariant describes a pair of pods whose requests are measured.
type costVariant struct {
	isGRPC bool
	// isBare removes the loggers for records, route metrics and dry runs.
	isBare bool
	// tapped is the share of the server's requests that are recorded.
	tapped float64
	rule   string
}

// Measures the ratio of Envoy's CPU time for a pod-to-pod request with and without a feature. The two alternate as in
// BenchmarkWireWithoutRule, and "control" shows the remaining noise.
func BenchmarkWireRequestCost(b *testing.B) {
	const (
		plain = "8080=mesh"
		// The request for /orders/42 is compared with every entry, and the plain entry decides.
		paths = plain + "; 8080 /admin=ns/ops/sa/cli; 8080 /debug/pprof=ns/ops/sa/cli; 8080 /internal=ns/ops/sa/*; 8080 /metrics=ns/monitoring/sa/*;" +
			"8080 /reports/*/export=ns/ops/sa/cli; 8080 /settings/keys=none; 8080 /orders/*/refund=ns/ops/sa/cli; 8080 /users=ns/default/sa/*"
	)
	for _, tt := range []struct {
		name          string
		with, without costVariant
	}{
		{"control", costVariant{}, costVariant{}},
		{"idle-http", costVariant{}, costVariant{isBare: true}},
		{"idle-grpc", costVariant{isGRPC: true}, costVariant{isGRPC: true, isBare: true}},
		{"tap-all", costVariant{tapped: 1}, costVariant{isBare: true}},
		{"tap-sampled", costVariant{tapped: 0.1}, costVariant{isBare: true}},
		{"paths", costVariant{rule: paths}, costVariant{rule: plain}},
		{"methods", costVariant{rule: strings.Replace(paths, "/orders", "POST /orders", 1)}, costVariant{rule: plain}},
	} {
		b.Run(tt.name, func(b *testing.B) {
			m := newMesh(b, "--concurrency", "1")
			m.compareCPUTimes(b, m.addCostVariant("with", tt.with), m.addCostVariant("base", tt.without))
		})
	}
}

// compareCPUTimes reports the median ratio. An iteration has several turns, so that it includes work that Envoy does only
// now and then.
func (m *mesh) compareCPUTimes(b *testing.B, with, without func()) {
	b.Helper()
	const turns, requestsPerTurn = 8, 16
	takeTurn := func(send func()) time.Duration {
		before := m.envoy.CPU()
		for range requestsPerTurn {
			send()
		}
		return m.envoy.CPU() - before
	}
	takeTurn(with) // opens the connections
	takeTurn(without)
	var ratios []float64
	var total time.Duration
	for b.Loop() {
		var spent, base time.Duration
		for range turns {
			spent, base = spent+takeTurn(with), base+takeTurn(without)
		}
		ratios, total = append(ratios, float64(spent)/float64(base)), total+base
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "ratio")
	b.ReportMetric(float64(total.Microseconds())/float64(b.N*turns*requestsPerTurn), "base-us/request")
}

// addCostVariant adds a server and its client, and returns a function that sends a request.
func (m *mesh) addCostVariant(name string, v costVariant) (send func()) {
	m.Helper()
	if m.edit = nil; v.isBare {
		m.edit = func(r proto.Message) { removeRequestLogs(m, r) }
	}
	server, client := m.addPod(name+"-1", name, "8080"), m.addPod(name+"-client", name+"-client", "")
	m.setService(service{name: name, ports: "8080"})
	m.setEndpoints(name+"."+domain, server)
	m.xds.Set(resourcetest.BuildAccessFilters(m, server.spec, v.rule)...)
	m.xds.Sync()
	if v.tapped > 0 {
		m.applySelection(record.Selection{Pods: map[string]record.Shares{server.spec.ID: {All: v.tapped}}})
	}
	if v.isGRPC {
		return m.serveHealthChecks(server, client.dialGRPCAt(m, outboundHTTP, name+"."+domain))
	}
	server.ServeHTTP(m, ":8080", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok")) }))
	c := client.newHTTP1Client(m)
	return func() {
		if got := m.sendRequest(c, name+"."+domain, func(r *http.Request) { r.URL.Path = "/orders/42" }); got.status != http.StatusOK {
			m.Fatalf("got %d", got.status)
		}
	}
}

// serveHealthChecks serves gRPC in the pod, and returns a function that calls it.
func (m *mesh) serveHealthChecks(p *meshPod, conn *grpc.ClientConn) (send func()) {
	m.Helper()
	server, listener := grpc.NewServer(), p.Listen(m, ":8080")
	healthpb.RegisterHealthServer(server, health.NewServer())
	m.Cleanup(server.Stop)
	go func() { _ = server.Serve(listener) }()
	return func() {
		if _, err := healthpb.NewHealthClient(conn).Check(m.Context(), new(healthpb.HealthCheckRequest)); err != nil {
			m.Fatal(err)
		}
	}
}

// removeRequestLogs removes the loggers for records, route metrics and dry runs from a listener's HTTP chains.
func removeRequestLogs(tb testing.TB, r proto.Message) {
	tb.Helper()
	editConfigs(tb, r, func(h *hcmv3.HttpConnectionManager) {
		h.AccessLog = slices.DeleteFunc(h.GetAccessLog(), func(l *accesslogv3.AccessLog) bool {
			config := protojson.Format(l)
			return strings.Contains(config, `"records"`) || strings.Contains(config, stats.RouteRequests) || strings.Contains(config, stats.DryRunRequests)
		})
	})
}
