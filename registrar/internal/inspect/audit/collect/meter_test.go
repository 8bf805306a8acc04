package collect

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/audit"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
)

// wantSeries updates the meter, and compares all its series. Each is written as the metric's name, the nonempty labels
// that differ between the tests' series, and the value.
func wantSeries(t *testing.T, m *Meter, f Facts, want ...string) {
	t.Helper()
	m.Update(f)
	families, err := m.Gather()
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, family := range families {
		for _, metric := range family.GetMetric() {
			line := strings.TrimPrefix(family.GetName(), "portolan_")
			for _, l := range metric.GetLabel() {
				switch pair := l.GetName() + "=" + l.GetValue(); pair {
				case l.GetName() + "=", "reporter=destination", "destination_namespace=shop", "destination_service=payments", "source_namespace=shop":
				default:
					line += " " + pair
				}
			}
			got = append(got, fmt.Sprint(line, " ", metric.GetCounter().GetValue()+metric.GetGauge().GetValue()))
		}
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Error(diff)
	}
}

// The series have no addresses, and only the ports that the pod declares or its rules name.
func TestMeterLabels(t *testing.T) {
	t.Parallel()
	pod := newPod(t, "one", "9100=anyone; 8080=mesh 10.0.0.0/8; *=ns/shop/sa/a", "8080=ns/shop/sa/a; 9100=anyone; *=none")
	pod.Services.ContainerPorts = []uint16{5432}
	pod.addPlaintext("10.0.0.1", 8080, 2, 0)
	pod.addPlaintext("10.0.0.2", 8080, 1, 0)
	pod.addPlaintext("10.0.0.1", 9100, 4, 0)
	pod.addPlaintext("10.0.0.1", 22, 0, 1)
	pod.addPlaintext("10.0.0.1", 23, 0, 1)
	pod.Traffic.Refused++ // to a port that the pod had no room to record
	pod.Connected = connectedFrom("10.0.0.3", 8080)
	f := newFacts("node1", pod)
	f.Calls = metrics.InboundCounts{
		callFrom("a", "8080"): {Passed: 9}, callFrom("b", "8080"): {Passed: 3},
		callFrom("b", "5432"): {Passed: 1, Refused: 5}, callFrom("b", "1"): {Refused: 1}, callFrom("b", "2"): {Refused: 1},
	}
	f.Open[openFrom("a", 5432)] = noon()
	f.Open[OpenCaller{Service: payments(), Port: 8080, ID: "spiffe://b/\xff"}] = noon()
	counters := func(gauges ...string) []string {
		return append(append([]string{
			"access_refused_total protocol=http source_service=b via=mesh 2",
			"access_refused_total protocol=tcp via=plaintext 3",
			"access_refused_total port=5432 protocol=http source_service=b via=mesh 5",
		}, gauges...), "plaintext_connections_total port=8080 3", "plaintext_connections_total port=9100 4")
	}
	m := NewMeter()
	wantSeries(t, m, f, counters(
		"access_would_refuse port=5432 protocol=tcp source_service=a via=mesh 1",
		"access_would_refuse port=8080 protocol=http source_service=spiffe://b/? via=mesh 1",
		"access_would_refuse port=8080 protocol=http source_service=b via=mesh 3",
		"access_would_refuse port=8080 protocol=tcp via=plaintext 4",
	)...)
	f.Pods[0].Access.DryRun = nil
	wantSeries(t, m, f, counters()...)
}

// The plaintext counter of a service only grows, whatever happens to the counters in its pods.
func TestMeterPlaintextNeverDecreases(t *testing.T) {
	t.Parallel()
	m := NewMeter()
	withCount := func(name string, n uint64) Pod {
		p := newPod(t, name, "", "")
		p.addPlaintext("10.0.0.1", 8080, n, 0)
		return p
	}
	const series = "plaintext_connections_total port=8080 "
	wantSeries(t, m, newFacts("n", withCount("one", 5), withCount("two", 7)), series+"12")
	wantSeries(t, m, newFacts("n", withCount("two", 8)), series+"13")
	unreadable := newPod(t, "two", "", "")
	unreadable.Err = errors.New("busy")
	wantSeries(t, m, newFacts("n", unreadable), series+"13")
	wantSeries(t, m, newFacts("n", withCount("two", 9)), series+"14")
	wantSeries(t, m, newFacts("n", withCount("two", 2)), series+"16") // a new table
	wantSeries(t, m, newFacts("n"), series+"16")
	wantSeries(t, m, newFacts("n", withCount("three", 1)), series+"17")

	// The connections that a full pod counts only in its totals have no port.
	full := withCount("three", 1)
	full.Traffic.Full, full.Traffic.Admitted = true, 101
	wantSeries(t, m, newFacts("n", full), "plaintext_connections_total 100", series+"17")
	full.Traffic.Ports = []inbound.Client{{Port: 8080, Admitted: 2}}
	wantSeries(t, m, newFacts("n", full), "plaintext_connections_total 100", series+"18")

	later := newFacts("n")
	later.Now = noon().Add(audit.Window + time.Second)
	wantSeries(t, m, later)
}

// The refused calls are counted once, even if Envoy does not respond, evicts a counter or restarts.
func TestMeterRefusedNeverDecreases(t *testing.T) {
	t.Parallel()
	m, f := NewMeter(), newFacts("n", newPod(t, "one", "*=none", ""))
	for _, step := range []struct {
		calls metrics.InboundCounts
		want  string
	}{
		{metrics.InboundCounts{callFrom("a", "1"): {Refused: 5}, callFrom("a", "2"): {Refused: 5}}, "10"},
		{nil, "10"},
		{metrics.InboundCounts{callFrom("a", "2"): {Refused: 6}}, "11"},
		{metrics.InboundCounts{callFrom("a", "1"): {Refused: 7}, callFrom("a", "2"): {Refused: 1}}, "19"},
	} {
		f.Calls = step.calls
		wantSeries(t, m, f, "access_refused_total protocol=http source_service=a via=mesh "+step.want)
	}
}
