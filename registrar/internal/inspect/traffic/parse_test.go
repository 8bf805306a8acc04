package traffic

import (
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// A call is counted once, though both ends report it. Callers in other meshes are known only at the
// destination. Calls to unknown names are refusals, and belong to no service.
func TestParse(t *testing.T) {
	t.Parallel()
	const (
		from = `reporter="source",source_namespace="shop",source_service="checkout",`
		at   = `reporter="destination",source_namespace="shop",source_service="checkout",`
		peer = `reporter="destination",source_namespace="",source_service="spiffe://b/ns/x/sa/y",`
		to   = `destination_namespace="shop",destination_service="payments",port="9090",protocol="h2"`
		db   = `destination_namespace="shop",destination_service="db",port="5432",protocol="tcp"`
		none = `destination_namespace="",destination_service="",port="",protocol=""`
	)
	got, err := Parse(strings.NewReader(`# TYPE portolan_requests_total counter
portolan_requests_total{` + from + to + `,code="200",grpc_status="0"} 5
portolan_requests_total{` + from + to + `,code="200",grpc_status="14"} 2
portolan_requests_total{` + from + to + `,code="503",grpc_status=""} 1
portolan_requests_total{` + at + to + `,code="200",grpc_status="0"} 5
portolan_requests_total{` + peer + to + `,code="200",grpc_status=""} 4
portolan_requests_total{` + from + none + `,code="503",grpc_status=""} 9
# TYPE portolan_failed_requests_total counter
portolan_failed_requests_total{` + from + to + `,failure="server error"} 3
portolan_failed_requests_total{` + at + to + `,failure="server error"} 3
# TYPE portolan_request_duration_seconds histogram
portolan_request_duration_seconds_bucket{` + from + to + `,le="0.001"} 3
portolan_request_duration_seconds_bucket{` + from + to + `,le="+Inf"} 8
portolan_request_duration_seconds_sum{` + from + to + `} 1
portolan_request_duration_seconds_count{` + from + to + `} 8
# TYPE portolan_connections_total counter
portolan_connections_total{` + from + db + `,code="-"} 3
# TYPE portolan_open_connections gauge
portolan_open_connections{` + from + db + `} 7
# TYPE portolan_refused_requests_total counter
portolan_refused_requests_total{` + from + none + `,dialled="ghost:1",reason="no such name or port"} 9
portolan_refused_requests_total{` + from + to + `,dialled="payments",reason="no ready pod"} 1
portolan_refused_requests_total{` + from + to + `,dialled="payments",reason="not allowed"} 4
# TYPE portolan_access_refused_total counter
portolan_access_refused_total{` + at + to + `} 1
portolan_access_refused_total{` + at + db + `} 2
portolan_access_refused_total{` + peer + to + `} 3
`))
	if err != nil {
		t.Fatal(err)
	}
	payments := Flow{Service: "shop/payments", Port: "9090", Protocol: "h2"}
	local, foreign := payments, payments
	local.Caller, foreign.Caller = "shop/checkout", "spiffe://b/ns/x/sa/y"
	noFailures := map[outcome.Failure]uint64{}
	want := Counters{
		Calls: []Call{
			{Caller: "shop/checkout", Service: "shop/db", Port: "5432", Protocol: "tcp", Results: map[string]uint64{"-": 3}, Failures: noFailures, Open: 7},
			{Flow: local, Results: map[string]uint64{"200": 5, "gRPC 14": 2, "503": 1}, Failures: map[outcome.Failure]uint64{outcome.ServerError: 3}, Durations: []Bucket{{0.001, 3}, {0.001, 8}}},
			{Flow: foreign, Results: map[string]uint64{"200": 4}, Failures: noFailures},
		},
		Refusals: []Refusal{
			{Caller: "shop/checkout", Dialed: "ghost:1", Reason: "no such name or port", Count: 9},
			{Caller: "shop/checkout", Dialed: "payments", Reason: "no ready pod", Count: 1, Service: "shop/payments", Port: "9090", Failed: true},
			{Caller: "shop/checkout", Dialed: "payments", Reason: "not allowed", Count: 4, Service: "shop/payments", Port: "9090"},
			{Caller: "shop/checkout", Dialed: "shop/db:5432", Reason: "not allowed", Count: 2, Service: "shop/db", Port: "5432"},
			{Caller: foreign.Caller, Dialed: "shop/payments:9090", Reason: "not allowed", Count: 3, Service: "shop/payments", Port: "9090"},
		},
		Routes: &RouteCounters{Calls: []Call{}, Retried: []Call{}},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// TLS on the HTTP port of a Kubernetes Service is a failure, although only the server's node counts it.
func TestParseNotHTTP(t *testing.T) {
	t.Parallel()
	const flow = `reporter="destination",source_namespace="shop",source_service="a",destination_namespace="shop",destination_service="b",port="80",protocol="http"`
	got, err := Parse(strings.NewReader(`# TYPE portolan_requests_total counter
portolan_requests_total{` + flow + `,code="200"} 7
portolan_requests_total{` + flow + `,code="400"} 2
# TYPE portolan_failed_requests_total counter
portolan_failed_requests_total{` + flow + `,code="400",failure="not http"} 2
`))
	want := newCounters(results{"400": 2}, failures{outcome.NotHTTP: 2}).Calls
	want[0].Partial = true
	if diff := cmp.Diff(want, got.Calls); diff != "" || err != nil {
		t.Errorf("%v, -want +got:\n%s", err, diff)
	}
}

// Whatever two samples contain, the fraction of failed calls stays between 0 and 1.
func FuzzParse(f *testing.F) {
	const sample = `# TYPE portolan_requests_total counter
portolan_requests_total{reporter="source",destination_service="b",code="503"} 7
# TYPE portolan_failed_requests_total counter
portolan_failed_requests_total{reporter="source",destination_service="b",failure="no route"} 9
`
	f.Add("", sample)
	f.Add(sample, strings.ReplaceAll(sample, "7", "NaN"))
	f.Fuzz(func(t *testing.T, before, after string) {
		var h History
		for i, text := range []string{before, after} {
			c, err := Parse(strings.NewReader(text))
			if err != nil {
				return
			}
			h.Add("node1", atSecond(i), c)
		}
		for _, s := range h.Flows() {
			if failed := s.Failed(); !(failed >= 0 && failed <= 1) {
				t.Errorf("%v of the calls failed: %+v", failed, s)
			}
		}
	})
}

// The latencies of an old Envoy add to those of the current one, at the bounds that both have.
func TestParseDurationsOfOldEnvoy(t *testing.T) {
	t.Parallel()
	const call = `reporter="source",source_namespace="a",source_service="b",destination_namespace="a",destination_service="c",port="80",protocol="http"`
	var page strings.Builder
	for _, metric := range []string{"request_duration", "request_duration_by_pod", "route_request_duration"} {
		page.WriteString(strings.NewReplacer("NAME", "portolan_"+metric+"_seconds", "CALL", call).Replace(`# TYPE NAME histogram
NAME_bucket{CALL,le="0.1"} 10
NAME_bucket{CALL,le="0.5"} 20
NAME_bucket{CALL,le="1"} 30
NAME_bucket{CALL,le="+Inf"} 40
NAME_bucket{CALL,old_envoy="old",le="0.1"} 1
NAME_bucket{CALL,old_envoy="old",le="1"} 2
NAME_bucket{CALL,old_envoy="old",le="+Inf"} 3
`))
	}
	got, err := Parse(strings.NewReader(page.String()))
	if err != nil {
		t.Fatal(err)
	}
	for name, calls := range map[string][]Call{"ports": got.Calls, "pods": got.ByPod, "routes": got.Routes.Calls} {
		if d := cmp.Diff([]Bucket{{0.1, 11}, {1, 32}, {1, 43}}, calls[0].Durations); d != "" {
			t.Errorf("%s (-want +got):\n%s", name, d)
		}
	}
}
