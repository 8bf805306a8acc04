package metrics

import (
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"
)

// Call metrics get their labels, names and units; all other metrics are unchanged. Names that come from
// applications are treated as plain text.
func TestRewrite(t *testing.T) {
	t.Parallel()
	const from = `# TYPE envoy_server_live gauge
envoy_server_live{} 1
# TYPE envoy_portolan_requests counter
envoy_portolan_requests{call="source|shop/checkout|h2://default/payments:9090",code="200",grpc_status="0"} 3
envoy_portolan_requests{call="destination|spiffe://td/ns/shop/sa/checkout|h2://default/payments:9090",code="200",grpc_status=""} 2
envoy_portolan_requests{call="destination|spiffe://b/\"|x|h2://default/payments:9090",code="200",grpc_status=""} 1
# TYPE envoy_portolan_refused_requests counter
envoy_portolan_refused_requests{call="source|shop/checkout|",dialled="a{call=\"\\` + "\xff" + `",reason="no such name"} 1
# TYPE envoy_portolan_open_connections gauge
envoy_portolan_open_connections{call="source|shop/checkout|tcp://default/db:5432"} 7
envoy_portolan_open_connections{call="source|shop/checkout|tcp://default/db:5432|plaintext"} 2
# TYPE envoy_portolan_request_duration histogram
envoy_portolan_request_duration_bucket{call="source|shop/checkout|",le="0.5"} 1
envoy_portolan_request_duration_bucket{call="source|shop/checkout|",le="2500"} 2
envoy_portolan_request_duration_bucket{call="source|shop/checkout|",le="+Inf"} 2
envoy_portolan_request_duration_sum{call="source|shop/checkout|"} 1500
envoy_portolan_request_duration_count{call="source|shop/checkout|"} 2
# TYPE envoy_server_initialization_time_ms histogram
envoy_server_initialization_time_ms_sum{} 25
`
	const (
		caller = `source_namespace="shop",source_service="checkout"`
		called = `destination_namespace="default",destination_service="payments",port="9090",protocol="h2"`
		none   = `destination_namespace="",destination_service="",port="",protocol=""`
	)
	const want = `# TYPE envoy_server_live gauge
envoy_server_live{} 1
# HELP portolan_open_connections Raw TCP connections that are open
# TYPE portolan_open_connections gauge
portolan_open_connections{reporter="source",` + caller + `,destination_namespace="default",destination_service="db",port="5432",protocol="tcp"} 7
portolan_open_connections{reporter="source",` + caller + `,destination_namespace="default",destination_service="db",port="5432",protocol="tcp",mtls="false"} 2
# HELP portolan_request_duration_seconds Time of requests
# TYPE portolan_request_duration_seconds histogram
portolan_request_duration_seconds_bucket{reporter="source",` + caller + `,` + none + `,le="0.0005"} 1
portolan_request_duration_seconds_bucket{reporter="source",` + caller + `,` + none + `,le="2.5"} 2
portolan_request_duration_seconds_bucket{reporter="source",` + caller + `,` + none + `,le="+Inf"} 2
portolan_request_duration_seconds_sum{reporter="source",` + caller + `,` + none + `} 1.5
portolan_request_duration_seconds_count{reporter="source",` + caller + `,` + none + `} 2
# TYPE envoy_server_initialization_time_ms histogram
envoy_server_initialization_time_ms_sum{} 25
# HELP portolan_refused_requests_total Requests that the mesh refused
# TYPE portolan_refused_requests_total counter
portolan_refused_requests_total{reporter="source",` + caller + `,` + none + `,dialled="a{call=\"\\?",reason="no such name"} 1
# HELP portolan_requests_total HTTP and gRPC requests that have ended
# TYPE portolan_requests_total counter
portolan_requests_total{reporter="",source_namespace="",source_service="destination|spiffe://b/\"|x|h2://default/payments:9090",` + none + `,code="200",grpc_status=""} 1
portolan_requests_total{reporter="destination",` + caller + `,` + called + `,code="200",grpc_status=""} 2
portolan_requests_total{reporter="source",` + caller + `,` + called + `,code="200",grpc_status="0"} 3
`
	var got strings.Builder
	if err := New(Config{TrustDomain: "td"}).rewriteMetrics(&got, strings.NewReader(from), nil, time.Now()); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(want, got.String()); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
	parser := expfmt.NewTextParser(model.LegacyValidation)
	if _, err := parser.TextToMetricFamilies(strings.NewReader(got.String())); err != nil {
		t.Errorf("Prometheus cannot read it: %v", err)
	}
}
