package top

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
)

// newPairMonitor returns a Monitor of a Service whose ports 80 and 443 share a target, and whose port 9090 is also a target.
func newPairMonitor() *Monitor {
	s := reading.Service{Key: "shop/web", Pods: []reading.Pod{{Name: "shop/web-1", Node: "node1"}}}
	for _, p := range []reading.PodPort{{Number: 80, Target: 8080}, {Number: 81, Target: 8081}, {Number: 90, Target: 9090}, {Number: 443, Target: 8080}, {Number: 9090, Target: 9090}} {
		s.Ports = append(s.Ports, reading.Port{Number: p.Number, Protocol: "http", Pods: 1, Ready: 1})
		s.Pods[0].Ports = append(s.Pods[0].Ports, p)
	}
	first, second := readReplicas(1)[:1], readReplicas(2)[:1]
	second[0].Services = []reading.Service{s}
	return newMonitor(first, second)
}

// The tables have both numbers of a port in aligned columns.
func TestBothPortNumbers(t *testing.T) {
	t.Parallel()
	m := newPairMonitor()
	compareLines(t, `
SERVICE      PORT  PROTOCOL  READY  CALLS/s  FAILED%  REFUSED/s  P50(ms)  P95(ms)  P99(ms)  OPEN
web       80→8080  http        1/1        0        -          0        -        -        -     -
web       81→8081  http        1/1        0        -          0        -        -        -     -
web       90→9090  http        1/1        0        -          0        -        -        -     -
web      443→8080  http        1/1        0        -          0        -        -        -     -
web          9090  http        1/1        0        -          0        -        -        -     -`, buildReport(t, m, Query{Namespace: "shop"}).FormatTable())
	compareLines(t, `
POD    NODE           PORT  CALLS/s  FAILED%  P50(ms)  P95(ms)  P99(ms)
web-1  node1   80,443→8080        0        -        -        -        -
web-1  node1       81→8081        0        -        -        -        -
web-1  node1  90,9090→9090        0        -        -        -        -`, buildReport(t, m, Query{Namespace: "shop", Service: "web", By: ByPod}).FormatTable())
}

// A pod's port selects the Service's port. A port of the Service keeps its meaning, and other ambiguous numbers are errors.
func TestEitherPortNumber(t *testing.T) {
	t.Parallel()
	m := newPairMonitor()
	for _, tt := range []struct{ asked, port, note string }{
		{"8081", "81", "using the Service's port 81, because the Service shop/web maps 81→8081"},
		{"9090", "9090", "using port 9090 as given, although the Service shop/web maps 90→9090: for that port, pass 90"},
	} {
		r := buildReport(t, m, Query{Namespace: "shop", Service: "web", Port: tt.asked})
		if compareLines(t, tt.note, r.FormatWarnings()); len(r.Rows) != 1 || r.Rows[0].Port != tt.port {
			t.Errorf("port %s selects %+v", tt.asked, r.Rows)
		}
	}
	for asked, want := range map[string]string{
		"8080": "port 8080 is ambiguous, because the Service shop/web maps 443→8080 and the Service shop/web maps 80→8080: pass the Service's port, 80 or 443",
		"1":    "web has no port 1: choose one of 80→8080, 81→8081, 90→9090, 443→8080 and 9090",
	} {
		if _, err := m.Resolve(Query{Namespace: "shop", Service: "web", Port: asked}); err == nil || err.Error() != want {
			t.Errorf("port %s: %v", asked, err)
		}
	}
}
