package wire_test

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

// addServiceHosts adds the virtual hosts of a service with three HTTP ports to the table.
func addServiceHosts(t *resource.RouteTable, number int, indexed bool) {
	name := fmt.Sprintf("service-%d.namespace-%d.%s", number, number%50, domain)
	hosts := []resource.VirtualHost{
		{Name: name, Domains: []string{name, name + ":8080"}, Cluster: name},
		{Name: name + ":8081", Domains: []string{name + ":8081"}, Cluster: name + ":8081"},
		{Name: name + ":9090", Domains: []string{name + ":9090"}, Cluster: name + ":9090"},
		{Name: name + ":*", Domains: []string{name + ":*"}},
	}
	if indexed {
		t.Index = append(t.Index, resource.NewIndexEntry(hosts))
		return
	}
	for _, h := range hosts {
		t.VirtualHosts = append(t.VirtualHosts, resource.NewVirtualHost(h))
	}
}

// Measures the CPU time of all of Envoy's threads for a route table with one more service, and Envoy's memory.
func BenchmarkWireTableUpdate(b *testing.B) {
	for _, indexed := range []bool{false, true} {
		for _, services := range []int{500, 5000} {
			b.Run(fmt.Sprintf("indexed=%t/services=%d", indexed, services), func(b *testing.B) {
				m := newMesh(b, "--ignore-unknown-dynamic-fields")
				m.addPod("client", "client", "")
				table, next := resource.RouteTable{Domain: domain}, 0
				grow := func(count int) {
					for range count {
						addServiceHosts(&table, next, indexed)
						next++
					}
					m.xds.Set(resource.Routes(table))
					m.xds.Sync()
				}
				grow(services)
				before := m.envoy.CPU()
				for b.Loop() {
					grow(1)
				}
				b.ReportMetric(float64((m.envoy.CPU()-before).Microseconds())/float64(b.N)/1000, "envoy-ms/op")
				b.ReportMetric(float64(m.envoy.RSS()>>20), "envoy-MiB")
			})
		}
	}
}

// Measures what a request through the last line of an index of 5,000 services costs Envoy, as a ratio to a request
// through a virtual host of the same table. The two alternate as in BenchmarkWireWithoutRule.
func BenchmarkWireIndexLookup(b *testing.B) {
	const requestsPerTurn = 16
	m := newMesh(b, "--concurrency", "1")
	client, pod := m.addPod("client", "client", "").newHTTP1Client(b), m.addPod("web-1", "web", "8080")
	pod.ServeHTTP(b, "0.0.0.0:8080", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok")) }))
	m.setService(service{name: "web", ports: "8080"})
	m.setEndpoints("web."+domain, pod)
	direct, indexed := "web."+domain, "web.default."+domain
	table := resource.RouteTable{Domain: domain, Index: []resource.IndexEntry{resource.NewIndexEntry(m.vhosts["web"])}}
	table.VirtualHosts = append(table.VirtualHosts, resource.NewVirtualHost(resource.VirtualHost{Name: direct, Domains: []string{direct}, Cluster: direct}))
	for i := range 5000 {
		addServiceHosts(&table, i, true)
	}
	m.xds.Set(resource.Routes(table))
	m.xds.Sync()
	m.sendRequest(client, direct) // opens the connections
	cpu := map[string]time.Duration{}
	for b.Loop() {
		for _, authority := range []string{direct, indexed} {
			before := m.envoy.CPU()
			for range requestsPerTurn {
				if got := m.sendRequest(client, authority); got.status != http.StatusOK {
					b.Fatalf("%s: got %d", authority, got.status)
				}
			}
			cpu[authority] += m.envoy.CPU() - before
		}
	}
	b.ReportMetric(float64(cpu[indexed])/float64(cpu[direct]), "indexed/direct")
}
