package node

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"sync/atomic"
	"testing"

	traceservice "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// slowCollector accepts no span until fast is closed, so that the queue fills at any rate of requests.
type slowCollector struct {
	fast      chan struct{}
	shopSpans atomic.Int64
}

// startSlowCollector also returns the registrar's flags.
func startSlowCollector(t *testing.T) (*slowCollector, []string) {
	t.Helper()
	c := &slowCollector{fast: make(chan struct{})}
	server := httptest.NewServer(c)
	t.Cleanup(server.Close)
	return c, []string{"--telemetry-spans", "--telemetry-endpoint=" + server.URL}
}

// ServeHTTP implements http.Handler.
func (c *slowCollector) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var request traceservice.ExportTraceServiceRequest
	if body, err := io.ReadAll(r.Body); err != nil || proto.Unmarshal(body, &request) != nil {
		w.WriteHeader(http.StatusBadRequest)
		return
	}
	select {
	case <-c.fast:
	case <-r.Context().Done(): // the exporter sends the batch again
		return
	}
	for _, spans := range request.GetResourceSpans() {
		for _, a := range spans.GetResource().GetAttributes() {
			if a.GetKey() == "k8s.namespace.name" && a.GetValue().GetStringValue() == shop {
				c.shopSpans.Add(int64(len(spans.GetScopeSpans()[0].GetSpans())))
			}
		}
	}
}

// exhaustExportQueue makes ops send more traced requests than the collector accepts. shop must lose no span.
func exhaustExportQueue(t *testing.T, n neighbors) {
	t.Helper()
	const shopRequests = 50
	tracer, server := n.addNamed(t, ops, servingPod("tracer")), n.addNamed(t, ops, servingPod("traced", "http:8080"))
	ofOps, ofShop := n.createService(t, ops, "traced", server), n.createService(t, shop, "traced", n.v2)
	httpCall{from: tracer, address: ofOps.Address(80)}.open(t).await(t, "traced:8080")
	n.call(ofShop, 80).open(t).await(t, "v2:8080")
	send := func(from *node.Pod, to *controlplane.Service, requests int) {
		_, err := from.Get(t.Context(), "-n", strconv.Itoa(requests), "-c", "4",
			"-traceparent", "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01", "http://"+to.Address(80)+"/")
		must(t, err)
	}
	overflow := func() {
		countDropped := func() float64 {
			return nodetest.SumMetric(t, "portolan_telemetry_dropped_total", `reason="queue_full"`)
		}
		before := countDropped()
		wait.For(t, func() string {
			if send(tracer, ofOps, 500); countDropped() == before {
				return "no span is dropped"
			}
			return ""
		})
	}
	overflow()
	send(n.client, ofShop, shopRequests)
	overflow()
	close(n.collector.fast)
	wait.For(t, func() string {
		if got := n.collector.shopSpans.Load(); got != 2*shopRequests {
			return fmt.Sprintf("the collector has %d spans of shop, want two for each of %d requests", got, shopRequests)
		}
		return ""
	})
}
