package node

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// meshClusters returns the names of Envoy's clusters of the mesh domain.
func meshClusters(t *testing.T, n *node.Node) map[string]bool {
	t.Helper()
	out, err := n.EnvoyAdmin(t.Context(), "/clusters")
	if err != nil {
		t.Fatal(err)
	}
	found := make(map[string]bool)
	for line := range strings.Lines(out) {
		if name, _, _ := strings.Cut(line, "::"); strings.Contains(name, "aether.internal") && !strings.Contains(name, "|") { // "|" is in local names
			found[name] = true
		}
	}
	return found
}

// Envoy gets a service's cluster with the first request, or earlier if a pod declares the
// service as an upstream.
func TestUpstreams(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, multiPort("payments-1"))
	addClient(t, n, "plain")
	waitHealthy(t, n, 9090, 1)
	waitRoutes(t, n)
	if got := meshClusters(t, n); len(got) != 0 {
		t.Errorf("Envoy has clusters before any request: %v", got)
	}
	client := addPod(t, n, node.PodSpec{Name: "client", Annotations: map[string]string{
		"endpoint.aether.io/ports":   "none",
		"config.aether.io/upstreams": "payments",
	}})
	wait.Within(t, readyTimeout, func() string {
		if got := meshClusters(t, n); !got["payments.aether.internal"] {
			return fmt.Sprintf("no cluster of the upstream: %v", got)
		}
		return ""
	})
	if got, err := client.Curl(t.Context(), "http://payments.aether.internal/"); err != nil || got.String() != "200 payments-1:8080" {
		t.Errorf("%s (%v)", got, err)
	}
	noDefaultPortCluster(t, n)
}

// randomURLs returns distinct random URLs and how many responses of each status they must get: 503 for an unknown name
// in the mesh domain, 404 for any other name and for an unknown name in uppercase.
func randomURLs(random *rand.Rand, count int) (urls []string, want map[string]int) {
	want = make(map[string]int)
	for i := range count {
		// The number makes the name unique.
		name := strings.Repeat(string(rune('a'+random.IntN(26))), 1+random.IntN(30)) + fmt.Sprint(i)
		port := 10_000 + random.IntN(50_000)
		status := "503"
		var authority string
		switch random.IntN(7) {
		case 0:
			status, authority = "404", fmt.Sprintf("%s.example.com:%d", name, port)
		case 1:
			status, authority = "404", fmt.Sprintf("%s.aether.internal:%d", strings.ToUpper(name), port)
		case 2:
			authority = fmt.Sprintf("%s.default.aether.internal:%d", name, port)
		case 3:
			authority = fmt.Sprintf("payments.aether.internal:%d", 10_000+i)
		case 4:
			authority = fmt.Sprintf("payments.%s.aether.internal:%d", name, port)
		case 5:
			authority = name + ".aether.internal"
		default:
			authority = fmt.Sprintf("%s.aether.internal:%d", name, port)
		}
		urls = append(urls, "http://"+authority+"/")
		want[status]++
	}
	return urls, want
}

// growth holds the quantities that must not grow with the number of unknown hostnames that pods request.
type growth struct {
	clusters, unknown        int
	envoyBytes, registrarRSS int
	// series is the number of series that Prometheus scrapes. page is the size of the console page with all refused
	// calls.
	series, page int
}

func (g growth) String() string {
	return fmt.Sprintf("%d clusters, %d unknown names, Envoy has %d KiB allocated, the registrar %d KiB resident, %d series, a page of %d KiB",
		g.clusters, g.unknown, g.envoyBytes>>10, g.registrarRSS>>10, g.series, g.page>>10)
}

func measureGrowth(t *testing.T, n *node.Node, console string) growth {
	t.Helper()
	var memory struct {
		Allocated int `json:"allocated,string"`
	}
	out, err := n.EnvoyAdmin(t.Context(), "/memory")
	if err != nil {
		t.Fatal(err)
	}
	if err := json.Unmarshal([]byte(out), &memory); err != nil {
		t.Fatalf("Envoy's memory %q: %v", out, err)
	}
	metric := func(series string) int {
		t.Helper()
		text, err := n.Metric(t.Context(), series)
		if err != nil {
			t.Fatal(err)
		}
		value, err := strconv.ParseFloat(text, 64)
		if err != nil {
			t.Fatalf("metric %s %q: %v", series, text, err)
		}
		return int(value)
	}
	return growth{
		clusters: len(meshClusters(t, n)), unknown: metric("portolan_unknown_names"),
		envoyBytes: memory.Allocated, registrarRSS: metric("process_resident_memory_bytes"),
		series: strings.Count(scrapeMetrics(t, "http://"+metricsAddress+"/metrics"), "\n"), page: len(scrapeMetrics(t, console+"refused")),
	}
}

// A pod requests 10,000 unknown names and ports, and then 10,000 others. Each request is refused immediately. Neither
// Envoy, the registrar, the metrics nor the console grow beyond the limit, and requests of other pods succeed
// meanwhile and afterward.
func TestUnknownNamesAreBounded(t *testing.T) {
	const count, limit = 10_000, 1000 // the limit is the default one
	n := startNode(t, node.Options{RegistrarFlags: []string{"--metrics-address=" + metricsAddress}})
	console := startConsole(t, n)
	addPod(t, n, multiPort("payments-1"))
	client, other := addClient(t, n, "client"), addClient(t, n, "other")
	waitHealthy(t, n, 8080, 1)
	waitHealthy(t, n, 9090, 1)
	waitRoutes(t, n)
	found, err := client.Lookup(t.Context(), "payments.aether.internal")
	if err != nil || len(found.Addresses) == 0 {
		t.Fatalf("the address of payments: %+v (%v)", found, err)
	}
	served := load.Get(t, other, "-rate", "100", "-c", "4", "http://payments.aether.internal/", "http://payments.aether.internal:9090/")

	random := rand.New(rand.NewPCG(1, 9)) // the same names each time
	measured := []growth{measureGrowth(t, n, console)}
	for round := range 2 {
		urls, want := randomURLs(random, count)
		args := append([]string{"-c", "8", "-dial", found.Addresses[0] + ":80"}, urls...)
		got, err := client.Get(t.Context(), args...)
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got.Answers); diff != "" {
			t.Errorf("answers of round %d (-want +got):\n%s", round, diff)
		}
		measured = append(measured, measureGrowth(t, n, console))
	}
	for _, g := range measured {
		t.Log(g)
	}
	first, second := measured[1], measured[len(measured)-1]
	if first.unknown != limit || second.unknown != limit {
		t.Errorf("%d and %d unknown names are remembered, want the limit, %d", first.unknown, second.unknown, limit)
	}
	// The service's two clusters and the limit.
	if most := limit + 2; first.clusters > most || second.clusters > most {
		t.Errorf("Envoy has %d and %d clusters, want at most %d", first.clusters, second.clusters, most)
	}
	// A name that Envoy subscribes to costs it 0.2 KB even if it is refused, so 10,000 names
	// cost 2 MB. At the limit the route table refuses them and Envoy subscribes to none.
	if grown := second.envoyBytes - first.envoyBytes; grown > 1<<20 {
		t.Errorf("Envoy grew by %d KiB with names past the limit", grown>>10)
	}
	if grown := second.registrarRSS - first.registrarRSS; grown > 16<<20 {
		t.Errorf("the registrar grew by %d KiB with names past the limit", grown>>10)
	}
	if first.series-measured[0].series < limit || second.series-first.series > 10 {
		t.Errorf("Prometheus reads %d, %d and %d series, want the limit more and then no more", measured[0].series, first.series, second.series)
	}
	if most := 512 * limit; first.page > most || second.page > most {
		t.Errorf("the console's pages have %d and %d bytes, want at most %d", first.page, second.page, most)
	}

	// New services can still be reached.
	addPod(t, n, node.PodSpec{
		Name:        "late",
		Annotations: map[string]string{"endpoint.aether.io/ports": "8080,9090"},
		Servers:     []node.Server{{Listen: []string{"http:8080", "http:9090"}}},
	})
	if err := n.WaitHealthy(t.Context(), "default/late", 9090, 1); err != nil {
		t.Fatal(err)
	}
	got, err := client.Get(t.Context(), "http://late.aether.internal/", "http://late.default.aether.internal:9090/")
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(map[string]int{"200 late:8080": 1, "200 late:9090": 1}, got.Answers); diff != "" {
		t.Errorf("a new service (-want +got):\n%s", diff)
	}
	// Ports can also still be reached by address, which Envoy looks up on the first request.
	reply, err := client.Curl(t.Context(), "--http1.0", "-H", "Host:", "http://late.aether.internal:9090/")
	if err != nil || reply.String() != "200 late:9090" {
		t.Errorf("a request without a Host: %s (%v)", reply, err)
	}
	served.Stop(t, load.Want{From: []string{"payments-1:8080", "payments-1:9090"}, MinCalls: 100})
}
