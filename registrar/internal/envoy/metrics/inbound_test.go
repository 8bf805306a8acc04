package metrics

import (
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const inboundCounters = `# TYPE envoy_portolan_access_refused counter
envoy_portolan_access_refused{call="destination|spiffe://td/ns/shop/sa/a|http://shop/payments:8080"} 4
# TYPE envoy_portolan_access_dry_run_requests counter
envoy_portolan_access_dry_run_requests{call="destination|spiffe://td/ns/shop/sa/a|http://shop/payments:8080",entry="0a",result="allowed"} 1
envoy_portolan_access_dry_run_requests{call="destination|spiffe://td/ns/shop/sa/a|http://shop/payments:8080",entry="0b",result="denied"} 2
# TYPE envoy_portolan_connections counter
envoy_portolan_connections{call="destination|spiffe://b/x|tcp://shop/payments:5432",code="-"} 5
# TYPE envoy_portolan_request_bytes counter
envoy_portolan_request_bytes{call="destination|spiffe://td/ns/shop/sa/a|http://shop/payments:8080"} 1000
# TYPE envoy_portolan_requests counter
envoy_portolan_requests{call="destination|spiffe://td/ns/shop/sa/a|http://shop/payments:8080",code="200",grpc_status=""} 1
envoy_portolan_requests{call="destination|spiffe://td/ns/shop/sa/a|http://shop/payments:8080",code="403",grpc_status=""} 2
envoy_portolan_requests{call="destination|spiffe://td/ns/shop/sa/lost|http://shop/payments:8080",code="421",grpc_status=""} 8
envoy_portolan_requests{call="source|shop/a|http://shop/payments:8080",code="200",grpc_status=""} 16
`

// The page takes the refused calls from Config.Access, which gets the counters of the calls that reached an access
// rule. A second group of the same metric would make the page invalid.
func TestInboundCounts(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "admin.sock")
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	envoy := &httptest.Server{Listener: l, Config: &http.Server{ReadHeaderTimeout: readTimeout, Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, inboundCounters)
	})}}
	envoy.Start()
	defer envoy.Close()
	toPayments := func(namespace, account, number, protocol string) stats.Call {
		return stats.Call{
			Reporter: "destination", SourceNamespace: namespace, SourceService: account,
			DestinationNamespace: "shop", DestinationService: "payments", Port: number, Protocol: protocol,
		}
	}
	want := InboundCounts{
		toPayments("shop", "a", "8080", "http"):       {Passed: 3, Refused: 4, DryRun: map[DryRunResult]uint64{{"0a", true}: 1, {"0b", false}: 2}},
		toPayments("", "spiffe://b/x", "5432", "tcp"): {Passed: 5},
	}
	passed := make(chan InboundCounts, 1)
	cfg := Config{Own: prometheus.NewRegistry(), Envoy: path, TrustDomain: "td", Log: slog.New(slog.DiscardHandler), Access: func(c InboundCounts) prometheus.Gatherer {
		passed <- c
		return newRegistry(AccessRefused)
	}}

	if got, err := New(cfg).ReadInbound(t.Context()); err != nil || !cmp.Equal(want, got) {
		t.Errorf("ReadInbound returns %v, %v", got, err)
	}
	if sent, received, err := New(cfg).ReadRequests(t.Context()); err != nil || len(sent) != 1 || sent[model.ServiceKey{Namespace: "shop", Name: "a"}] != 16 || received == 0 {
		t.Errorf("ReadRequests returns %v, %d, %v", sent, received, err)
	}
	if _, page := scrapePage(t, New(cfg), http.MethodGet, "/metrics"); strings.Count(page, "\n"+AccessRefused) != 1 || !strings.Contains(page, `code="421"`) ||
		strings.Contains(page, "dry_run") {
		t.Errorf("the page is\n%s", page)
	}
	if diff := cmp.Diff(want, <-passed); diff != "" {
		t.Error(diff)
	}
	envoy.Close()
	if _, page := scrapePage(t, New(cfg), http.MethodGet, "/metrics"); <-passed != nil || !strings.Contains(page, AccessRefused) {
		t.Errorf("without Envoy, the page is\n%s", page)
	}
}

// Limited and aborted requests have passed the access rule. The page has the limited requests as a metric of calls, and lacks
// the counter that only the commands need.
func TestLimitedCounts(t *testing.T) {
	t.Parallel()
	const call = `{call="destination|spiffe://td/ns/shop/sa/a|http://shop/payments:8080",`
	counts := InboundCounts{}
	var page strings.Builder
	err := New(Config{TrustDomain: "td"}).rewriteMetrics(&page, strings.NewReader(`# TYPE envoy_portolan_failed_requests counter
envoy_portolan_failed_requests`+call+`code="421",flags="FI",reason="injected fault"} 1
# TYPE envoy_portolan_rate_limited_requests counter
envoy_portolan_rate_limited_requests`+call+`dry_run="false"} 4
envoy_portolan_rate_limited_requests`+call+`dry_run="true"} 3
# TYPE envoy_portolan_requests counter
envoy_portolan_requests`+call+`code="421"} 1
envoy_portolan_requests`+call+`code="429"} 4
# TYPE envoy_portolan_stopped_in_tcp_requests counter
envoy_portolan_stopped_in_tcp_requests`+call+`code="429",flags="RL",reason="rate limited"} 4
`), counts, time.Now())
	want := []InboundCount{{Passed: 5, Limited: 4, WouldBeLimited: 3}}
	if got := slices.Collect(maps.Values(counts)); err != nil || !cmp.Equal(want, got) {
		t.Errorf("got %v, %v", got, err)
	}
	const series = `portolan_rate_limited_requests_total{reporter="destination",source_namespace="shop",source_service="a",` +
		`destination_namespace="shop",destination_service="payments",port="8080",protocol="http",dry_run="true"} 3`
	if !strings.Contains(page.String(), series) || strings.Contains(page.String(), "stopped") {
		t.Errorf("the page is\n%s", page.String())
	}
}

// No page of Envoy makes the reader panic, or count a call that was not inbound.
func FuzzInboundCounts(f *testing.F) {
	f.Add(inboundCounters)
	f.Add(strings.Repeat("x", maxLine) + "\n" + inboundCounters)
	f.Add("# TYPE envoy_portolan_requests counter\nenvoy_portolan_requests{call=\"destination||")
	f.Fuzz(func(t *testing.T, page string) {
		counts := InboundCounts{}
		if err := New(Config{TrustDomain: "td"}).rewriteMetrics(io.Discard, strings.NewReader(page), counts, time.Now()); err != nil {
			t.Error(err)
		}
		for call := range counts {
			if call.Reporter != "destination" {
				t.Errorf("%+v is counted", call)
			}
		}
	})
}
