package wire_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"
)

// Measures the median ratio of Envoy's CPU time for a pod-to-pod request with and without call metrics and logs. The two
// alternate as in BenchmarkWireWithoutRule. It uses one worker, because with two it is random how often a request
// switches threads.
func BenchmarkWireMetrics(b *testing.B) {
	const requestsPerTurn = 16
	m := newMesh(b, "--concurrency", "1")
	addVariant := func(name string) (takeTurn func() float64) {
		pod := m.addPod(name+"-1", name, "8080")
		pod.ServeHTTP(b, "0.0.0.0:8080", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok")) }))
		m.setService(service{name: name, ports: "8080"})
		m.setEndpoints(name+"."+domain, pod)
		client := m.addPod(name+"-client", name+"-client", "").newHTTP1Client(b)
		return func() float64 {
			before := m.envoy.CPU()
			for range requestsPerTurn {
				if got, err := tryRequest(client, name+"."+domain); err != nil || got.status != http.StatusOK {
					b.Fatalf("got %d, %v", got.status, err)
				}
			}
			return float64(m.envoy.CPU() - before)
		}
	}
	with := addVariant("with")
	m.edit = func(r proto.Message) { withoutLogs(b, r.ProtoReflect()) }
	without := addVariant("without")
	m.xds.Sync()
	var ratios []float64
	for b.Loop() {
		ratios = append(ratios, with()/without())
	}
	slices.Sort(ratios)
	b.ReportMetric(ratios[len(ratios)/2], "ratio")
}

// Envoy's memory for the statistics of one caller's requests to one port.
func BenchmarkWireMetricsMemory(b *testing.B) {
	const services = 300
	m := newMesh(b)
	counted := m.addPod("counted", "counted", "").newHTTP1Client(b)
	m.edit = func(r proto.Message) { withoutLogs(b, r.ProtoReflect()) }
	first := m.addPod("first", "first", "").newHTTP1Client(b)
	for i := range services {
		name := fmt.Sprintf("service-%d", i)
		m.setService(service{name: name, ports: "8080"})
		m.setEndpoints(name + "." + domain)
	}
	m.xds.Sync()
	callAll := func(c *http.Client) {
		for i := range services {
			if got := m.sendRequest(c, fmt.Sprintf("service-%d.%s", i, domain)); got.status != http.StatusServiceUnavailable {
				b.Fatalf("got %d", got.status)
			}
		}
	}
	callAll(first) // creates the clusters and their statistics
	for b.Loop() {
		before := m.readHeap()
		callAll(counted)
		b.ReportMetric(float64(m.readHeap()-before)/services, "bytes/port")
	}
}

// readHeap returns the bytes that Envoy has allocated.
func (m *mesh) readHeap() int {
	m.Helper()
	var memory struct {
		Allocated int `json:"allocated,string"`
	}
	if err := json.Unmarshal([]byte(m.envoy.Get("/memory")), &memory); err != nil {
		m.Fatal(err)
	}
	return memory.Allocated
}

// withoutLogs removes every access log from a resource.
func withoutLogs(tb testing.TB, m protoreflect.Message) {
	tb.Helper()
	if packed, ok := m.Interface().(*anypb.Any); ok {
		inner, err := packed.UnmarshalNew()
		if err != nil {
			tb.Fatal(err)
		}
		withoutLogs(tb, inner.ProtoReflect())
		if err := packed.MarshalFrom(inner); err != nil {
			tb.Fatal(err)
		}
		return
	}
	m.Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.Name() == "access_log":
			m.Clear(field)
		case field.IsMap() || field.Message() == nil:
		case field.IsList():
			for i := range value.List().Len() {
				withoutLogs(tb, value.List().Get(i).Message())
			}
		default:
			withoutLogs(tb, value.Message())
		}
		return true
	})
}
