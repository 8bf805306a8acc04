package projection

import (
	"fmt"
	"net/netip"
	"runtime"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// generatePods returns the records of many services with three ports per pod. No strings or
// slices are shared, as if a decoder had made them.
func generatePods(services, podsPer int) []model.Endpoint {
	out := make([]model.Endpoint, 0, services*podsPer)
	for s := range services {
		for i := range podsPer {
			n := s*podsPer + i
			p := newPod(fmt.Sprintf("%064x-eth0", n), fmt.Sprintf("ns%d/service-%d", s%10, s), "10.0.0.1", "5432=tcp+ 8080*+ 9090=h2+")
			p.Addresses = []netip.Addr{netip.AddrFrom4([4]byte{10, byte(n >> 16), byte(n >> 8), byte(n)})}
			p.Locality = model.Locality{Region: "region-1", Zone: fmt.Sprintf("zone-%d", n%3)}
			p.PodName, p.Node = fmt.Sprintf("service-%d-%d", s, i), fmt.Sprintf("node-%d", n%1000)
			out = append(out, p)
		}
	}
	return out
}

// newLoadedEngine returns an engine with these pods.
func newLoadedEngine(tb testing.TB, pods []model.Endpoint) *Engine {
	tb.Helper()
	e, err := New(testConfig(), nil, t0)
	if err != nil {
		tb.Fatal(err)
	}
	for _, p := range pods {
		if err := e.Upsert(p, t0); err != nil {
			tb.Fatal(err)
		}
	}
	e.Synced()
	e.TakeDirty()
	return e
}

// Measures a health change of one endpoint: Upsert, settling, and the two changed load assignments. The cost
// depends only on the endpoint's service.
func BenchmarkEndpointChange(b *testing.B) {
	for _, n := range []int{100, 10_000, 100_000} {
		b.Run(fmt.Sprintf("endpoints=%d", n), func(b *testing.B) {
			pods := generatePods(n/100, 100)
			e := newLoadedEngine(b, pods)
			changed := pods[len(pods)/2]
			name := changed.Service.Name + "." + changed.Service.Namespace + "." + domain
			healths := [2][]model.PortStatus{
				newPod("", "a/a", "10.0.0.1", "5432=tcp+ 8080*- 9090=h2-").Ports, newPod("", "a/a", "10.0.0.1", "5432=tcp+ 8080*+ 9090=h2+").Ports,
			}
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				changed.Generation++
				changed.Ports = healths[i%2]
				if err := e.Upsert(changed, t0); err != nil {
					b.Fatal(err)
				}
				if c := e.TakeDirty(); len(c) != 1 || len(c[0].Ports) != 2 {
					b.Fatal(c)
				}
				for _, n := range []string{name, name + ":9090"} {
					if _, ok := e.Cluster(n); !ok {
						b.Fatal(n)
					}
				}
			}
		})
	}
}

// Measures the same change in a service with many pods, where building the load assignment dominates.
func BenchmarkLargeService(b *testing.B) {
	for _, n := range []int{1_000, 10_000} {
		b.Run(fmt.Sprintf("pods=%d", n), func(b *testing.B) {
			pods := generatePods(1, n)
			e := newLoadedEngine(b, pods)
			b.ReportAllocs()
			for b.Loop() {
				if c, ok := e.Cluster("service-0.ns0." + domain); !ok || len(c.Endpoints) != n {
					b.Fatal(len(c.Endpoints))
				}
			}
		})
	}
}

// Measures building every service's part of the route table.
func BenchmarkShapes(b *testing.B) {
	e := newLoadedEngine(b, generatePods(10_000, 1))
	b.ReportAllocs()
	for b.Loop() {
		n := 0
		for k := range e.Services() {
			v, _ := e.Shape(k)
			n += len(v.VirtualHosts)
		}
		if n != 30_000 {
			b.Fatal(n)
		}
	}
}

// Measures the first sync, in UID order.
func BenchmarkFirstSync(b *testing.B) {
	for _, shape := range [][2]int{{1_000, 100}, {1, 100_000}} {
		b.Run(fmt.Sprintf("services=%d/pods=%d", shape[0], shape[1]), func(b *testing.B) {
			pods := generatePods(shape[0], shape[1])
			for b.Loop() {
				newLoadedEngine(b, pods)
			}
		})
	}
}

// Measures a request for an unknown name when the limit is reached.
func BenchmarkResolveUnknown(b *testing.B) {
	e := newLoadedEngine(b, generatePods(1_000, 1))
	for i := range DefaultUnknownCap {
		e.Resolve(fmt.Sprintf("unknown-%d.%s", i, domain))
	}
	b.ReportAllocs()
	for b.Loop() {
		if a := e.Resolve("one-more.aether.internal:9090"); a.Kind != Refused {
			b.Fatal(a.Kind)
		}
	}
}

// The allocations for one changed endpoint do not depend on the number of other services.
func TestEndpointChangeIsFlat(t *testing.T) {
	allocs := func(services int) float64 {
		pods := generatePods(services, 10)
		e := newLoadedEngine(t, pods)
		changed := pods[len(pods)/2]
		healths := [2][]model.PortStatus{
			newPod("", "a/a", "10.0.0.1", "5432=tcp+ 8080*- 9090=h2-").Ports, newPod("", "a/a", "10.0.0.1", "5432=tcp+ 8080*+ 9090=h2+").Ports,
		}
		return testing.AllocsPerRun(100, func() {
			changed.Generation++
			changed.Ports = healths[changed.Generation%2]
			if err := e.Upsert(changed, t0); err != nil {
				t.Fatal(err)
			}
			if c := e.TakeDirty(); len(c) != 1 || c[0].Shape {
				t.Fatal(c)
			}
		})
	}
	if few, many := allocs(10), allocs(2_000); many > few {
		t.Errorf("%v allocations among 10 services, %v among 2,000", few, many)
	}
}

// The memory per pod stays small with 100,000 pods of three ports each, in services of 100 and of 10 pods.
func TestMemoryPerEndpoint(t *testing.T) {
	const limit = 516
	for _, podsPer := range []int{100, 10} {
		if perPod := memoryPerEndpoint(t, podsPer); perPod > limit {
			t.Errorf("%d pods per service: %d bytes per pod, the limit is %d", podsPer, perPod, limit)
		}
	}
}

// memoryPerEndpoint returns the bytes that an engine uses for each of 100,000 pods.
func memoryPerEndpoint(tb testing.TB, podsPer int) uint64 {
	tb.Helper()
	const n = 100_000
	var before, after runtime.MemStats
	pods := generatePods(n/podsPer, podsPer)
	// The parts of a record that the engine keeps are counted too.
	var uids uint64
	for _, p := range pods {
		uids += uint64(len(p.UID) + 16 - len(p.UID)%16)
	}
	runtime.GC()
	runtime.ReadMemStats(&before)
	e := newLoadedEngine(tb, pods)
	runtime.GC()
	runtime.ReadMemStats(&after)
	runtime.KeepAlive(e)
	runtime.KeepAlive(pods)
	return (after.HeapAlloc - before.HeapAlloc + uids) / n
}
