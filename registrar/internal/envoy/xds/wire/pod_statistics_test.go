package wire_test

import (
	"bytes"
	"fmt"
	"maps"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record"
)

// Envoy counts by pod only while it is told to. It omits denied requests, and the registrar classifies the others like all calls.
func TestWirePodStatistics(t *testing.T) {
	t.Parallel()
	m, client, _ := newMethodMesh(t)
	m.setRule("8080=mesh; 8080 /admin=none; 9090=mesh")
	m.sendRequest(client, plainPort)
	m.envoy.Eventually("the request is counted", func() bool { return len(m.envoy.Stats(`^portolan\.requests\.`)) == 2 })
	if got := m.envoy.Stats("_by_pod"); len(got) > 0 {
		t.Fatalf("Envoy counts by pod although nobody watches: %v", got)
	}

	m.applySelection(record.Selection{CountsByPod: true})
	m.sendRequest(client, plainPort, withTarget("/admin"))
	m.sendRequest(client, plainPort)
	m.sendRequest(client, grpcPort, asGRPCCall(checkMethod, unknownService))
	m.sendRequest(client, grpcPort, asGRPCCall("/grpc.health.v1.Health/Invented", emptyMessage))
	want := map[string]string{"8080": "map[200:1] map[]", "9090": "map[gRPC 12:1 gRPC 5:1] map[server error:1]", "": "map[:4] map[]"}
	got, envoy := map[string]string{}, metrics.New(metrics.Config{Envoy: m.envoy.AdminSocket})
	defer func() { t.Logf("got %v, want %v", got, want) }()
	m.envoy.Eventually("the requests are counted by pod", func() bool {
		var page bytes.Buffer
		if err := envoy.WriteCalls(t.Context(), &page); err != nil {
			t.Fatal(err)
		}
		counters, err := traffic.Parse(&page)
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range counters.ByPod {
			got[c.Port] = fmt.Sprint(c.Results, c.Failures)
		}
		return maps.Equal(got, want)
	})
}
