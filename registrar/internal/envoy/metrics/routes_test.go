package metrics

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
)

func rewritePage(t *testing.T, page string) string {
	t.Helper()
	var out strings.Builder
	if err := New(Config{}).rewriteMetrics(&out, strings.NewReader(page), nil, time.Now()); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// The route metrics get the usual labels and units, and the counter says how requests failed. A denial is not a failure.
func TestRoutes(t *testing.T) {
	t.Parallel()
	got := rewritePage(t, `# TYPE envoy_portolan_route_requests counter
envoy_portolan_route_requests{call="destination|a/b|h2://c/d:80",route="/p.S/Get",code="200",grpc_status="13",flags="-",reason=""} 3
envoy_portolan_route_requests{call="destination|a/b|h2://c/d:80",route="GET /admin",code="403",grpc_status="",flags="-",reason="not allowed"} 2
# TYPE envoy_portolan_route_retried_requests counter
envoy_portolan_route_retried_requests{call="destination|a/b|h2://c/d:80",route="c/r/0",code="403",grpc_status="",flags="-",reason="not allowed"} 1
# TYPE envoy_portolan_route_request_duration histogram
envoy_portolan_route_request_duration_bucket{call="destination|a/b|h2://c/d:80",route="/p.S/Get",le="250"} 3
`)
	const call = `{reporter="destination",source_namespace="a",source_service="b",destination_namespace="c",destination_service="d",port="80",protocol="h2",`
	for _, want := range []string{
		`portolan_route_requests_total` + call + `route="/p.S/Get",code="200",grpc_status="13",flags="-",reason="",failure="server error"} 3`,
		`portolan_route_requests_total` + call + `route="GET /admin",code="403",grpc_status="",flags="-",reason="not allowed",failure=""} 2`,
		`portolan_route_request_duration_seconds_bucket` + call + `route="/p.S/Get",le="0.25"} 3`,
		`portolan_route_retried_requests_total` + call + `route="c/r/0",code="403",grpc_status="",flags="-",reason="not allowed",succeeded="false"} 1`,
		`portolan_route_limit_reached 0`,
	} {
		if !strings.Contains(got, "\n"+want+"\n") {
			t.Errorf("%s is missing in\n%s", want, got)
		}
	}
}

// The page says when the counters or the histograms have reached their limit in one namespace.
func TestRouteLimit(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name, kind, suffix string
		limit              int
	}{
		{stats.RouteRequests, "counter", "", stats.RouteSeries.Limit().Counters},
		{stats.RouteRetried, "counter", "", stats.RouteSeries.Limit().Counters},
		{stats.RouteDuration, "histogram", "_count", stats.RouteSeries.Limit().Histograms},
	} {
		for want, count := range []int{tt.limit - 1, tt.limit} {
			var page strings.Builder
			fmt.Fprintf(&page, "# TYPE envoy_portolan_%s %s\n", tt.name, tt.kind)
			fmt.Fprintf(&page, "envoy_portolan_%s%s{call=\"source|other/b|\",route=\"a/r/0\"} 1\n", tt.name, tt.suffix)
			for i := range count {
				fmt.Fprintf(&page, "envoy_portolan_%s%s{call=\"source|a/b|\",route=\"a/r/%d\"} 1\n", tt.name, tt.suffix, i)
			}
			if !strings.HasSuffix(rewritePage(t, page.String()), fmt.Sprintf("\nportolan_route_limit_reached %d\n", want)) {
				t.Errorf("with %d series of %s, the limit's gauge is not %d", count, tt.name, want)
			}
		}
	}
}
