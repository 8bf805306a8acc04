package wire_test

import (
	"bytes"
	"fmt"
	"maps"
	"regexp"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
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

// A caller that invents ports uses none of the pod's few histograms. Requests that the application does not accept still count.
func TestWirePodStatisticsOfInventedPorts(t *testing.T) {
	t.Parallel()
	m := newKubeMesh(t, false)
	caller, server := m.addUnnamedPod("client", "client"), m.addUnnamedPod("web-1", "web")
	server.ServeHTTP(t, ":8080", wiretest.Echo("web"))
	m.applySelection(record.Selection{CountsByPod: true})
	for i, number := range []uint16{9000, 8080} {
		at := m.clusterIP(byte(i+1), httpPort)
		m.setKubePort(at, "web", m.endpointAt(server, number))
		m.sendRequest(caller.Client(m, at.String(), false), "web")
	}
	var page string
	m.envoy.Eventually("both ports are counted", func() bool {
		page = m.readCallMetrics()
		return strings.Count(page, "portolan_received_by_pod_total{") >= 2
	})
	if !regexp.MustCompile(`received_by_pod_total{.*port="9000".*failure="application not reached"`).MatchString(page) ||
		regexp.MustCompile(`duration_by_pod.*port="9000"`).MatchString(page) {
		t.Errorf("port 9000 must have a failure, but no histogram:\n%s", strings.Join(regexp.MustCompile(`.*by_pod_(total|seconds_count).*`).FindAllString(page, -1), "\n"))
	}
}
