package wire_test

import (
	"bytes"
	"net/http"
	"slices"
	"testing"
	"time"

	accesslogv3 "github.com/envoyproxy/go-control-plane/envoy/config/accesslog/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"
	hcmv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/filters/network/http_connection_manager/v3"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// Measures what the support for access rules and rate limits costs a request to a pod that has neither. Each variant removes
// parts of it from the server's listener or adds a limit, and is reported as a ratio of Envoy's CPU time to the unchanged listener's.
//
// The variants share one Envoy and alternate every few requests, so that other load affects them equally. The
// variant "unchanged" shows the remaining noise.
func BenchmarkWireWithoutRule(b *testing.B) {
	const requestsPerTurn = 16
	removeFilter := func(h *hcmv3.HttpConnectionManager) { h.HttpFilters = h.GetHttpFilters()[1:] }
	removeTimer := func(h *hcmv3.HttpConnectionManager) { h.AccessLogOptions = nil }
	removeLogs := func(h *hcmv3.HttpConnectionManager) {
		h.AccessLog = h.GetAccessLog()[:1]
		h.AccessLog[0].Filter = nil
	}
	removeLimits := func(h *hcmv3.HttpConnectionManager) {
		h.HttpFilters = slices.Delete(h.GetHttpFilters(), 1, 2)
		h.AccessLog = slices.DeleteFunc(h.GetAccessLog(), func(l *accesslogv3.AccessLog) bool {
			return bytes.Contains(l.GetTypedConfig().GetValue(), []byte(stats.LimitedRequests))
		})
	}
	type edits []func(*hcmv3.HttpConnectionManager)
	variants := []struct {
		name   string
		edits  edits
		client *http.Client
		cpu    time.Duration
		limits annotation.RateLimits
	}{
		{name: "baseline"},
		{name: "unchanged"},
		{name: "no-filter", edits: edits{removeFilter}},
		{name: "no-reports", edits: edits{removeTimer, removeLogs}},
		{name: "neither", edits: edits{removeFilter, removeTimer, removeLogs}},
		{name: "no-limit-support", edits: edits{removeLimits}},
		{name: "with-limit", limits: annotation.RateLimits{{Port: 8080, Rate: annotation.MaxRate}, {Port: 8080, Caller: annotation.EachCaller, Rate: annotation.MaxRate}}},
	}
	m := newMesh(b, "--concurrency", "1")
	for i, v := range variants {
		m.edit = func(r proto.Message) { editInboundManagers(b, r, v.edits) }
		pod := m.addPod(v.name+"-1", v.name, "8080")
		m.edit, pod.spec.Limits = nil, v.limits
		m.xds.Set(resourcetest.BuildAccessFilters(b, pod.spec)...)
		pod.ServeHTTP(b, "0.0.0.0:8080", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok")) }))
		m.setService(service{name: v.name, ports: "8080"})
		m.setEndpoints(v.name+"."+domain, pod)
		variants[i].client = m.addPod(v.name+"-client", v.name+"-client", "").newHTTP1Client(b)
	}
	m.xds.Sync()
	takeTurn := func(i int) time.Duration {
		before := m.envoy.CPU()
		for range requestsPerTurn {
			if got, err := tryRequest(variants[i].client, variants[i].name+"."+domain); err != nil || got.status != http.StatusOK {
				b.Fatalf("got %d, %v", got.status, err)
			}
		}
		return m.envoy.CPU() - before
	}
	for i := range variants {
		takeTurn(i) // opens the connections
	}
	for b.Loop() {
		for i := range variants {
			variants[i].cpu += takeTurn(i)
		}
	}
	b.ReportMetric(float64(variants[0].cpu.Microseconds())/float64(b.N*requestsPerTurn), "envoy-us/request")
	for _, v := range variants[1:] {
		b.ReportMetric(float64(v.cpu)/float64(variants[0].cpu), v.name)
	}
}

// editInboundManagers applies the edits to each connection manager of a listener that passes requests to an application.
func editInboundManagers(tb testing.TB, r proto.Message, edits []func(*hcmv3.HttpConnectionManager)) {
	tb.Helper()
	editConfigs(tb, r, func(h *hcmv3.HttpConnectionManager) {
		for _, edit := range edits {
			if h.GetStatPrefix() == "in_http" {
				edit(h)
			}
		}
	})
}

// editConfigs applies the edit to each network filter of a listener that has this type of configuration.
func editConfigs[Config proto.Message](tb testing.TB, r proto.Message, edit func(Config)) {
	tb.Helper()
	listener, _ := r.(*listenerv3.Listener)
	editFilters(tb, listener, func(_ *listenerv3.Filter, unpacked proto.Message) {
		if config, ok := unpacked.(Config); ok {
			edit(config)
		}
	})
}
