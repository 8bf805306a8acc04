package node

import (
	"maps"
	"net"
	"net/netip"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/otlptest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const (
	collectorIP      = "10.88.0.200"
	collectorAddress = collectorIP + ":" + otlptest.Port
	exportedURL      = "http://payments.aether.internal"
)

// exportingNode is a node with the pods web and payments-1, which exports to the Collector's receiver in a mesh pod.
type exportingNode struct {
	*node.Node

	web      *node.Pod
	receiver *node.Process
}

func startExportingNode(t *testing.T, flags ...string) exportingNode {
	t.Helper()
	n := exportingNode{Node: startNode(t, node.Options{RegistrarFlags: append(flags, "--telemetry-endpoint=http://"+collectorAddress)})}
	collector := addPod(t, n.Node, node.PodSpec{
		Name: "collector", IP: netip.MustParseAddr(collectorIP), Annotations: map[string]string{"endpoint.aether.io/ports": otlptest.Port},
	})
	var err error
	n.receiver, err = collector.Start("receiver", otlptest.Command(t)...)
	must(t, err)
	n.web = addClient(t, n.Node, "web")
	addPod(t, n.Node, multiPort("payments-1"))
	for _, port := range []uint16{8080, 9090, 5432} {
		waitHealthy(t, n.Node, port, 1)
	}
	// Envoy gets the selection on its own stream, so the first calls might not be recorded.
	wait.For(t, func() string {
		if n.get(t, "/status/599"); strings.Contains(n.receiver.Log(), "/status/599") {
			return ""
		}
		return "the receiver has no log record"
	})
	return n
}

func (n exportingNode) get(t *testing.T, path string, args ...string) node.Reply {
	t.Helper()
	reply, err := n.web.Curl(t.Context(), append(args, exportedURL+path)...)
	must(t, err)
	return reply
}

// awaitLogs waits until the receiver has exactly these log records, besides those of startExportingNode.
func (n exportingNode) awaitLogs(t *testing.T, want ...string) {
	t.Helper()
	wait.For(t, func() string {
		_, logs := otlptest.Parse(t, n.receiver.Log())
		var got []string
		for _, l := range logs {
			if l.Attributes["url.path"] != "/status/599" {
				got = append(got, l.Resource["k8s.pod.name"]+" "+l.SeverityText+" "+l.Body.StringValue)
			}
		}
		return cmp.Diff(slices.Sorted(slices.Values(want)), slices.Sorted(slices.Values(got)))
	})
}

// Only a sampled request gets spans, one for each side, under the application's span. The mesh changes no header.
func TestTelemetrySpans(t *testing.T) {
	const viaHTTP, viaGRPC, failed, unsampled otlptest.Trace = 1, 2, 3, 4
	n := startExportingNode(t, "--telemetry-spans", "--telemetry-logs=failures")
	plain := n.get(t, "/").Echo.Headers
	if _, ok := plain["Traceparent"]; ok {
		t.Errorf("the mesh has started a trace: %v", plain)
	}
	for _, header := range []string{strings.TrimSuffix(unsampled.Traceparent(), "1") + "0", viaHTTP.Traceparent()} {
		got := n.get(t, "/orders/1?token=secret", "-H", "traceparent: "+header, "-H", "tracestate: a=b").Echo.Headers
		want := maps.Clone(plain)
		want["Traceparent"], want["Tracestate"] = []string{header}, []string{"a=b"}
		if d := cmp.Diff(want, got); d != "" {
			t.Errorf("the server's headers (-want +got):\n%s", d)
		}
	}
	_, err := n.web.Podserver(t.Context(), "grpc", "-traceparent", viaGRPC.Traceparent(), "payments.aether.internal:9090")
	must(t, err)
	n.get(t, "/status/500", "-X", "LIST", "-H", "traceparent: "+failed.Traceparent())

	for trace, name := range map[otlptest.Trace]string{viaHTTP: "GET", viaGRPC: "grpc.health.v1.Health/Check", failed: "HTTP"} {
		runExport(t, trace.ExportCommand(collectorAddress))
		want := "application internal checkout\n  payments.default.portolan internal " + name + "\n  web.default.portolan internal " + name + "\n"
		wait.For(t, func() string {
			spans, _ := otlptest.Parse(t, n.receiver.Log())
			return cmp.Diff(want, trace.Format(spans))
		})
	}
	const failure = " ERROR default/web -> default/payments:8080 LIST /status/500 500"
	n.awaitLogs(t, "web"+failure, "payments-1"+failure)

	must(t, n.Registrar.Stop(t.Context())) // it sends what it still has
	spans, logs := otlptest.Parse(t, n.receiver.Log())
	if len(spans) != 9 || strings.Contains(n.receiver.Log(), "secret") {
		t.Errorf("got %d spans, want 9 without the query:\n%s", len(spans), n.receiver.Log())
	}
	for _, l := range logs {
		isItsSpan := func(s otlptest.Item) bool {
			return s.TraceID == l.TraceID && s.SpanID == l.SpanID && maps.Equal(s.Resource, l.Resource)
		}
		if l.Attributes["url.path"] == "/status/500" && !slices.ContainsFunc(spans, isItsSpan) {
			t.Errorf("a log record does not refer to its span: %+v", l)
		}
	}
}

func runExport(t *testing.T, command []string) {
	t.Helper()
	if out, err := exec.CommandContext(t.Context(), command[0], command[1:]...).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
}

// The Collector's service graph has the same edge for a call with the mesh's spans as for a call without them.
func TestTelemetryServiceGraph(t *testing.T) {
	const withMesh, withoutMesh, unanswered otlptest.Trace = 1, 2, 3
	n := startExportingNode(t, "--telemetry-spans", "--telemetry-logs=failures")
	n.get(t, "/", "-H", "traceparent: "+withMesh.Traceparent())
	wait.Until(t, "the receiver has the mesh's spans", func() bool {
		spans, _ := otlptest.Parse(t, n.receiver.Log())
		return len(spans) == 2
	})
	runExport(t, withMesh.ExportCallCommand(collectorAddress, "with", "payments"))
	runExport(t, withoutMesh.ExportCallCommand(collectorAddress, "without", "payments"))
	// The connector reports unpaired spans in order when they expire, so this edge is the last.
	runExport(t, unanswered.ExportCallCommand(collectorAddress, "last", ""))
	wait.Until(t, "the graph is complete", func() bool { return slices.Contains(otlptest.ListEdges(n.receiver.Log()), "last -> unknown") })
	if d := cmp.Diff([]string{"last -> unknown", "with -> payments", "without -> payments"}, otlptest.ListEdges(n.receiver.Log())); d != "" {
		t.Errorf("the graph's edges (-want +got):\n%s", d)
	}
}

// Every call is logged at both ends. The exports themselves are not, although the collector is a mesh pod.
func TestTelemetryLogs(t *testing.T) {
	n := startExportingNode(t, "--telemetry-logs=all")
	n.get(t, "/orders", "-H", "traceparent: "+otlptest.Trace(1).Traceparent())
	_, err := n.web.TCP(t.Context(), "payments.aether.internal:5432", "hello")
	must(t, err)
	const request, connection = " INFO default/web -> default/payments:8080 GET /orders 200", " INFO default/web -> default/payments:5432 TCP"
	n.awaitLogs(t, "web"+request, "payments-1"+request, "web"+connection, "payments-1"+connection)
	if spans, _ := otlptest.Parse(t, n.receiver.Log()); len(spans) > 0 {
		t.Errorf("spans are off, but the receiver has %+v", spans)
	}
}

// While the collector hangs, no request fails. The registrar keeps a limited number of records, counts the others as
// dropped, and reports the problem. `make bench ROWS=stalled-collector` measures the memory.
func TestTelemetryCollectorHangs(t *testing.T) {
	// The kernel completes the handshakes, and nobody reads the requests.
	collector, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	defer collector.Close()
	n := startNode(t, node.Options{RegistrarFlags: []string{nodetest.MetricsFlag, "--telemetry-logs=all", "--telemetry-endpoint=http://" + collector.Addr().String()}})
	web := addClient(t, n, "web")
	addPod(t, n, multiPort("payments-1"))
	waitHealthy(t, n, 8080, 1)

	send := func(requests int) {
		tally, err := web.Get(t.Context(), "-n", strconv.Itoa(requests), "-c", "4", "-timeout=1m", "-numbered", exportedURL+"/"+strings.Repeat("a", 1000))
		if err != nil || tally.Answers["200 payments-1:8080"] != requests {
			t.Fatalf("got %v and %v, want %d responses", tally.Answers, err, requests)
		}
	}
	countDropped := func() float64 {
		return nodetest.SumMetric(t, "portolan_telemetry_dropped_total", `reason="queue_full"`)
	}
	wait.For(t, func() string {
		if send(500); countDropped() == 0 {
			return "no record is dropped"
		}
		return ""
	})
	// The queue no longer grows. Each request has two records, and an expired batch can make room for 512.
	before := int(countDropped())
	send(500)
	nodetest.AwaitMetric(t, before+1000-512, "portolan_telemetry_dropped_total", `reason="queue_full"`)

	must(t, collector.Close()) // the export fails without waiting for its timeout
	wait.For(t, func() string {
		text, err := n.StatusText(t.Context())
		if must(t, err); !strings.Contains(text, "telemetry: the last export of logs had a problem") {
			return text
		}
		return ""
	})
	must(t, n.CheckReady(t.Context()))
}
