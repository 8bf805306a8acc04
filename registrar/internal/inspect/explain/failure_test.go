package explain_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
)

// Only the most recent failures of this pod's calls to this port are taken from the Envoy logs.
func TestFailures(t *testing.T) {
	t.Parallel()
	g := newGolden(t)
	line := func(second int, pod, fields string) string {
		return fmt.Sprintf(`{"time": "2026-01-02T03:04:%02d.123Z", "source_pod": %q, %s}`, second, pod, fields)
	}
	const caller, called = "default/checkout-7d9f", `"called": "h2://default/payments:9090", `
	f := newWorkingFacts(t, "payments:9090")
	f.AddFailures(strings.Join([]string{
		"[2026-01-02 03:04:05.000][1][info] a message of Envoy",
		line(9, caller, called+`"code": 503, "detail": "via_upstream", "upstream": "10.1.0.1:15008"`),
		line(1, caller, called+`"code": 200, "grpc_status": "Unavailable"`),
		line(2, caller, called+`"code": 200, "grpc_status": "OK"`),
		line(3, caller, called+`"code": 404`),
		line(4, caller, `"called": "h2://default/payments:8080", "code": 503`),
		line(5, "default/other", called+`"code": 503`),
		line(6, caller, `"dialled": "Payments.aether.internal:9090", "code": 503, "reason": "no such port"`),
		line(7, caller, called+`"flags": "UF", "reason": "UpstreamConnectionFailure", "tls_failure": "certificate expired"`),
		line(8, caller, `"dialled": "198.18.0.3:9090", "reason": "not http"`),
		line(10, caller, `"dialled": "198.18.0.4:9090", "reason": "not http"`),
		line(11, caller, `"dialled": "198.18.0.3:9090", "reason": "no request"`),
	}, "\n"))
	got := g.explain("five failures", f)
	last := got.Steps[len(got.Steps)-1]
	want := []string{
		"2026-01-02 03:04:01 UTC: gRPC Unavailable", "2026-01-02 03:04:06 UTC: 503, no such port",
		"2026-01-02 03:04:07 UTC: connection failed, a certificate has expired",
		"2026-01-02 03:04:08 UTC: connection failed, the client uses TLS or raw TCP on an HTTP port",
		"2026-01-02 03:04:09 UTC: 503, from 10.1.0.1:15008",
	}
	if last.Name != "last failures" || strings.Join(last.Notes, "\n") != strings.Join(want, "\n") {
		t.Errorf("got %+v\nwant %q", last, want)
	}
	if want := "the last logged call failed at 2026-01-02 03:04:09 UTC (503, from 10.1.0.1:15008), and no successful call was observed"; !got.Unknown || !strings.Contains(got.Verdict, want) {
		t.Errorf("works: %t, %s\nwant %s", got.Works, got.Verdict, want)
	}
	f.AddFailures(strings.Repeat(line(59, caller, called+`"code": 500`)+"\n", 9))
	if len(f.Failures) != 5 || f.Failures[0].Result != "500" {
		t.Errorf("not the last five: %+v", f.Failures)
	}
}

// For a single pod, only calls to its own name or address count. The log records them as calls to its service.
func TestFailuresOfSinglePod(t *testing.T) {
	t.Parallel()
	f := newWorkingFacts(t, "payments-1.payments.default.aether.internal:9090")
	f.Service.Name = "default/payments-1.payments"
	var log strings.Builder
	for code, dialed := range []string{
		"payments.aether.internal:9090", "Payments-1.payments.default.aether.internal:9090", "payments-2.payments.default.aether.internal:9090",
		"198.18.0.3:9090", "198.18.0.4:9090",
	} {
		fmt.Fprintf(&log, `{"source_pod": "default/checkout-7d9f", "called": "h2://default/payments:9090", "dialled": %q, "code": %d}`+"\n", dialed, 500+code)
	}
	f.AddFailures(log.String())
	var got []string
	for _, failure := range f.Failures {
		got = append(got, failure.Result)
	}
	if want := []string{"501", "503"}; !slices.Equal(got, want) {
		t.Errorf("failures %q, want %q", got, want)
	}
}

// A failed request is shown with its method and path, which cannot control the terminal.
func TestFailedRequest(t *testing.T) {
	t.Parallel()
	f := newWorkingFacts(t, "payments:9090")
	f.AddFailures(`{"time": "2026-01-02T03:04:05Z", "source_pod": "default/checkout-7d9f", "called": "h2://default/payments:9090", ` +
		`"code": 503, "reason": "\u001b[2J", "method": "POST", "path": "/orders/\u009b\u202e"}`)
	steps := explain.Explain(f).Steps
	want := []string{"2026-01-02 03:04:05 UTC: POST /orders/%C2%9B%E2%80%AE: 503, %1B[2J"}
	if got := steps[len(steps)-1].Notes; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

// Calls that failed in the same way share a line, which names each endpoint once.
func TestRepeatedFailures(t *testing.T) {
	t.Parallel()
	f := newWorkingFacts(t, "payments:9090")
	var log strings.Builder
	for i, code := range []int{500, 503, 500, 500} {
		fmt.Fprintf(&log, `{"time": "2026-01-02T03:04:0%dZ", "source_pod": "default/checkout-7d9f", "called": "h2://default/payments:9090", `+
			`"method": "GET", "path": "/", "code": %d, "upstream": "10.1.0.%d:8080"}`+"\n", i, code, 1+i%2)
	}
	f.AddFailures(log.String())
	steps := explain.Explain(f).Steps
	want := []string{
		"2026-01-02 03:04:01 UTC: GET /: 503, from 10.1.0.2:8080",
		"3 times until 2026-01-02 03:04:03 UTC: GET /: 500, from 10.1.0.1:8080 and 10.1.0.2:8080",
	}
	if got := steps[len(steps)-1].Notes; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
