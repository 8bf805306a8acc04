package metrics

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const envoyFailures = `# TYPE envoy_portolan_connections counter
envoy_portolan_connections{call="source|a/b|tcp://c/d:5432",code="-"} 9
envoy_portolan_connections{call="source|a/b|tcp://c/d:5432|plaintext",code="UF,URX"} 2
envoy_portolan_connections{call="destination|a/b|tcp://c/d:5432",code="UF,URX"} 1
# TYPE envoy_portolan_failed_requests counter
envoy_portolan_failed_requests{call="source|a/b|http://c/d:80",code="200",grpc_status="2",flags="DR",reason=""} 4
envoy_portolan_failed_requests{call="source|a/b|http://c/d:80",code="500",grpc_status="",flags="-",reason="\",code=\"200\"} 1"} 3
# TYPE envoy_portolan_refused_connections counter
envoy_portolan_refused_connections{call="source|a/b|",dialled="198.18.0.1:80",reason="no request"} 7
envoy_portolan_refused_connections{call="source|a/b|",dialled="198.18.0.1:81",reason="not http"} 5
envoy_portolan_refused_connections{call="source|a/b|",dialled="[fd00::1]:81",reason="not http"} 1
# TYPE envoy_portolan_refused_unrouted_requests counter
envoy_portolan_refused_unrouted_requests{call="source|a/b|",code="0",dialled="198.18.0.1:82",reason=""} 2
# TYPE envoy_portolan_requests counter
envoy_portolan_requests{call="source|a/b|http://c/d:80|plaintext",code="500",grpc_status=""} 3
`

func resolveAnyAddress(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
	return model.ServiceKey{Namespace: "c", Name: "d"}, port.Port{Number: at.Port(), Protocol: port.HTTP}, at.IsValid()
}

// Failures keep the labels of their flow. Both addresses of a port add up to one series, and neither a canceled stream
// nor an HTTP client's spare connection is a failure.
func TestFailures(t *testing.T) {
	t.Parallel()
	var page strings.Builder
	if err := New(Config{ResolveAddress: resolveAnyAddress}).rewriteMetrics(&page, strings.NewReader(envoyFailures), nil, time.Now()); err != nil {
		t.Fatal(err)
	}
	var got []string
	for line := range strings.Lines(page.String()) {
		if !strings.HasPrefix(line, "#") {
			got = append(got, strings.Replace(strings.TrimSpace(line), `source_namespace="a",source_service="b",destination_namespace="c",destination_service="d",`, "", 1))
		}
	}
	want := []string{
		`portolan_connections_total{reporter="destination",port="5432",protocol="tcp",code="UF,URX"} 1`,
		`portolan_connections_total{reporter="source",port="5432",protocol="tcp",code="-"} 9`,
		`portolan_connections_total{reporter="source",port="5432",protocol="tcp",mtls="false",code="UF,URX"} 2`,
		`portolan_connections_total{reporter="source",port="81",protocol="http",code="NR"} 6`,
		`portolan_failed_connections_total{reporter="destination",port="5432",protocol="tcp",failure="application not reached",code="UF,URX"} 1`,
		`portolan_failed_connections_total{reporter="source",port="5432",protocol="tcp",mtls="false",failure="pod not reached",code="UF,URX"} 2`,
		`portolan_failed_connections_total{reporter="source",port="81",protocol="http",failure="not http",code="NR"} 6`,
		`portolan_failed_requests_total{reporter="source",port="80",protocol="http",failure="server error",code="500",grpc_status="",flags="-",reason="\",code=\"200\"} 1"} 3`,
		`portolan_failed_requests_total{reporter="source",port="82",protocol="http",failure="invalid request",code="0",dialled="198.18.0.1:82",reason="protocol: invalid request"} 2`,
		`portolan_refused_connections_total{reporter="source",port="81",protocol="http",dialled="198.18.0.1:81",reason="not http"} 5`,
		`portolan_refused_connections_total{reporter="source",port="81",protocol="http",dialled="[fd00::1]:81",reason="not http"} 1`,
		`portolan_refused_requests_total{reporter="source",port="82",protocol="http",dialled="198.18.0.1:82",reason="protocol: invalid request"} 2`,
		`portolan_requests_total{reporter="source",port="80",protocol="http",mtls="false",code="500",grpc_status=""} 3`,
		`portolan_requests_total{reporter="source",port="82",protocol="http",code="0",dialled="198.18.0.1:82",reason="protocol: invalid request"} 2`,
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}

// The failures of calls to another mesh keep the label peer, and a spare connection is no failure during a failover either.
func TestFailuresAtPeer(t *testing.T) {
	t.Parallel()
	var page strings.Builder
	from := strings.NewReader(strings.ReplaceAll(envoyFailures, "|plaintext", "|peer=mesh-a"))
	if err := New(Config{ResolveAddress: resolveAnyAddress}).rewriteMetrics(&page, from, nil, time.Now()); err != nil {
		t.Fatal(err)
	}
	got := page.String()
	if !strings.Contains(got, `protocol="tcp",peer="mesh-a",failure="pod not reached",code="UF,URX"} 2`) || strings.Contains(got, "no request") || strings.Contains(got, "mtls") {
		t.Errorf("got:\n%s", got)
	}
}

// A silent connection never counts as failed. It counts as delayed unless its client or its port is known to speak HTTP.
func TestSilentConnections(t *testing.T) {
	t.Parallel()
	const silent = "# TYPE envoy_portolan_refused_connections counter\n" +
		`envoy_portolan_refused_connections{call="source|a/b|",dialled="198.18.0.1:80",reason="no request"} 7` + "\n"
	for name, tt := range map[string]struct {
		counter, labels string
		isDelayed       bool
	}{
		"own request":              {"requests", `call="source|a/b|http://c/d:80",code="503"`, false},
		"routed request":           {"forwarded_requests", `call="source|a/b|http://c/d:80",` + stats.BackendTag + `="http://c/v2:80"`, false},
		"another client's success": {"requests", `call="source|a/e|http://c/d:80",code="404"`, false},
		"another client's failure": {"requests", `call="source|a/e|http://c/d:80",code="502"`, true},
		"another port":             {"requests", `call="source|a/b|http://c/d:81",code="200"`, true},
	} {
		var page strings.Builder
		from := fmt.Sprintf("# TYPE envoy_portolan_%s counter\nenvoy_portolan_%[1]s{%s} 1\n%s", tt.counter, tt.labels, silent)
		if err := New(Config{ResolveAddress: resolveAnyAddress}).rewriteMetrics(&page, strings.NewReader(from), nil, time.Now()); err != nil {
			t.Fatal(err)
		}
		delayed := regexp.MustCompile(`(?m)^portolan_delayed_connections_total\{.*\} (\d+)$`).FindAllStringSubmatch(page.String(), -1)
		if isDelayed := len(delayed) == 1 && delayed[0][1] == "7"; isDelayed != tt.isDelayed || strings.Contains(page.String(), "failed_connections") {
			t.Errorf("%s: got:\n%s", name, &page)
		}
	}
}

// Connections stay with the service that had the address when Envoy counted them.
func TestUnroutedConnectionsAreNotCountedAgain(t *testing.T) {
	t.Parallel()
	var service string
	h := New(Config{ResolveAddress: func(at netip.AddrPort) (model.ServiceKey, port.Port, bool) {
		return model.ServiceKey{Namespace: "c", Name: service}, port.Port{Number: at.Port(), Protocol: port.HTTP}, service != ""
	}})
	for _, step := range []struct{ name, service, counter, want string }{
		{"first page", "d", "5", "5"},
		{"service deleted", "", "5", ""},
		{"service returns", "d", "5", ""},
		{"new connections", "d", "7", "2"},
		{"address reused", "e", "8", "1"},
		{"Envoy replaced", "e", "3", "3"},
	} {
		service = step.service
		var page strings.Builder
		from := "# TYPE envoy_portolan_refused_connections counter\n" +
			`envoy_portolan_refused_connections{call="source|a/b|",dialled="198.18.0.1:80",reason="no request"} ` + step.counter + "\n"
		if err := h.rewriteMetrics(&page, strings.NewReader(from), nil, time.Now()); err != nil {
			t.Fatal(err)
		}
		_, rest, _ := strings.Cut(page.String(), `reason="no request"} `)
		if got, _, _ := strings.Cut(rest, "\n"); got != step.want || step.want == "" && strings.Contains(page.String(), "{") {
			t.Errorf("%s: want %q connections:\n%s", step.name, step.want, &page)
		}
	}
}

// No page makes the rewrite panic or hang.
func FuzzFailures(f *testing.F) {
	f.Add(envoyFailures)
	f.Fuzz(func(_ *testing.T, page string) {
		_ = New(Config{ResolveAddress: resolveAnyAddress}).rewriteMetrics(new(strings.Builder), strings.NewReader(page), InboundCounts{}, time.Now())
	})
}
