package wire_test

import (
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

// Measures the CPU time of Envoy's main thread, for which ADD waits, and the memory for the listeners of one more pod.
func BenchmarkWirePodListeners(b *testing.B) {
	for _, kind := range []string{"mesh-name", "services", "exported-service"} {
		b.Run(kind, func(b *testing.B) {
			m := newKubeMesh(b, false, "--ignore-unknown-dynamic-fields")
			m.addPod("named", "web", "8080")
			m.addUnnamedPod("unnamed", "web")
			m.addPeer(resourcetest.PeerDomain)
			var spent time.Duration
			before, count := m.readHeap(), 0
			for b.Loop() {
				count++
				resources := m.buildListeners(fmt.Sprint("pod-", count), kind)
				start := m.readMainThreadTime()
				m.xds.Set(resources...)
				m.xds.Sync()
				spent += m.readMainThreadTime() - start
			}
			b.ReportMetric(float64(spent.Microseconds())/float64(b.N), "main-us/op")
			b.ReportMetric(float64(m.readHeap()-before)/1024/float64(b.N), "envoy-KiB/op")
		})
	}
}

func (m kubeMesh) buildListeners(id, kind string) []proto.Message {
	p := m.lab.AddPod()
	spec := resourcetest.NewPod(m, id, "web", "web", "8080")
	unnamed := kind != "mesh-name"
	if unnamed {
		spec = resourcetest.NewUnnamedPod(id, "web")
	}
	spec.Netns, spec.Addresses = p.Path, []netip.Addr{p.Addr, p.Addr6}
	if !unnamed {
		return resourcetest.BuildPod(m, spec)
	}
	out := resourcetest.BuildServiceListeners(m, spec)
	if kind == "exported-service" {
		spec.Domain, spec.VIPRanges, spec.Exports = domain, resourcetest.VIPRanges(), []resource.Export{resourcetest.NewKubeExport(80, 8080, port.HTTP)}
		inbound, err := resource.Inbound(spec)
		if err != nil {
			m.Fatal(err)
		}
		out = append(out, inbound)
	}
	return append(out, resourcetest.BuildAccessFilters(m, spec)...)
}

func (m kubeMesh) readMainThreadTime() (spent time.Duration) {
	data, err := os.ReadFile(fmt.Sprintf("/proc/%d/schedstat", m.envoy.PID))
	if err == nil {
		_, err = fmt.Sscan(string(data), &spent)
	}
	if err != nil {
		m.Fatal(err)
	}
	return spent
}

// Measures Envoy's CPU time for a small request over an open connection, by mesh name and through a Service.
func BenchmarkWireService(b *testing.B) {
	m := newKubeMesh(b, false)
	named, unnamed := m.addPod("web-1", "web", "8080"), m.addUnnamedPod("web-2", "web")
	for _, p := range []*meshPod{named, unnamed} {
		p.ServeHTTP(b, ":8080", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok")) }))
	}
	m.setService(service{name: "web", ports: "8080"})
	m.setEndpoints("web."+domain, named)
	m.setKubePort(m.clusterIP(1, httpPort), "web", m.endpointAt(unnamed, 8080))
	for name, c := range map[string]*http.Client{
		"mesh-name": m.addPod("client-1", "client", "").newHTTP1Client(b),
		"service":   m.addUnnamedPod("client-2", "client").Client(b, m.clusterIP(1, httpPort).String(), false),
	} {
		b.Run(name, func(b *testing.B) {
			before := m.envoy.CPU()
			for b.Loop() {
				if got, err := tryRequest(c, "web."+domain); err != nil || got.status != http.StatusOK {
					b.Fatalf("got %d, %v", got.status, err)
				}
			}
			b.ReportMetric(float64((m.envoy.CPU()-before).Microseconds())/float64(b.N), "envoy-us/op")
		})
	}
}
