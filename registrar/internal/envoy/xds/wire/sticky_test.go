package wire_test

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// stickyMesh has a client, and a Service whose endpoints respond with their pod's name.
type stickyMesh struct {
	kubeMesh
	caller *meshPod
	client *http.Client
	// plain is outside the mesh. Each of its ports stands for a pod.
	plain *meshPod
}

func newStickyMesh(t *testing.T, ipv6 bool, value string) stickyMesh {
	t.Helper()
	m := stickyMesh{kubeMesh: newKubeMesh(t, ipv6)}
	m.caller, m.plain = m.addUnnamedPod("client", "client"), m.addPlainPod()
	m.client = m.caller.Client(t, m.clusterIP(1, httpPort).String(), false)
	m.setBalancing(annotation.KeyLoadBalancing, value)
	return m
}

// addMeshEndpoint adds the pod web-index to the mesh.
func (m stickyMesh) addMeshEndpoint(index int) resource.KubeEndpoint {
	m.Helper()
	name := fmt.Sprint("web-", index)
	p := m.addUnnamedPod(name, "web")
	p.ServeHTTP(m, ":8080", wiretest.Echo(name))
	e := m.endpointAt(p, 8080)
	e.PodName = name
	return e
}

// addPlainEndpoints returns the plaintext endpoints web-0, web-1 and so on.
func (m stickyMesh) addPlainEndpoints(count int) (out []resource.KubeEndpoint) {
	m.Helper()
	for i := range count {
		e := m.endpointAt(m.plain, uint16(9000+i))
		e.PodName = fmt.Sprint("web-", i)
		m.plain.ServeHTTP(m, fmt.Sprint(":", e.Target.Port()), wiretest.Echo(e.PodName))
		out = append(out, e)
	}
	return out
}

// setPods publishes the Service, and waits until the workers use it.
func (m stickyMesh) setPods(endpoints ...resource.KubeEndpoint) {
	m.Helper()
	m.setKubePort(m.clusterIP(1, httpPort), "web", endpoints...)
	m.sendRequest(m.client, "web") // Envoy loads the cluster on demand
	m.xds.Sync()
	m.envoy.Eventually("no cluster is warming", func() bool { return m.envoy.Stat("cluster_manager.warming_clusters") == 0 })
	m.envoy.AwaitWorkers()
}

// callWith returns the pod that responds to a request with these headers, or the status of an error.
func (m stickyMesh) callWith(c *http.Client, headers ...string) string {
	m.Helper()
	got := m.sendRequest(c, "web", addHeaders(headers...))
	if got.status != http.StatusOK {
		return fmt.Sprint(got.status)
	}
	return got.seen.Server
}

// mapUsers returns the pod of each user.
func (m stickyMesh) mapUsers(c *http.Client, count int) (pods []string) {
	m.Helper()
	for i := range count {
		pods = append(pods, m.callWith(c, fmt.Sprint("X-User: user-", i)))
	}
	return pods
}

func countDistinct(values []string) int {
	return len(slices.Compact(slices.Sorted(slices.Values(values))))
}

// countMoves returns how many keys have moved to or from the pod, and how many between other pods.
func countMoves(before, after []string, pod string) (own, others int) {
	for i := range before {
		switch {
		case before[i] == after[i]:
		case before[i] == pod || after[i] == pod:
			own++
		default:
			others++
		}
	}
	return own, others
}

// A key's pod depends only on the pods' names. The Envoy, the caller, the HTTP version, the IP family, the addresses, the weights
// of a slow start, mutual TLS and the order in which the endpoints arrived make no difference.
func TestWireStickyAgreement(t *testing.T) {
	t.Parallel()
	const users = 60
	m := newStickyMesh(t, false, "header:x-user")
	m.setPods(m.addPlainEndpoints(3)...)
	want := m.mapUsers(m.client, users)
	if countDistinct(want) != 3 {
		t.Fatalf("the users have the pods %v", want)
	}
	if got := countResults(100, func() string { return m.callWith(m.client) }); len(got) != 3 {
		t.Errorf("requests without the header got %v, want all pods", got)
	}

	other := newStickyMesh(t, true, "header:x-user")
	first, second, third := other.addMeshEndpoint(2), other.addMeshEndpoint(1), other.addPlainEndpoints(1)[0]
	first.Weight = model.SlowStartSteps
	other.setPods(first)
	other.setPods(second, first)
	other.setPods(third, second, first)
	grpcCaller := other.addUnnamedPod("other", "other").Client(t, other.clusterIP(1, httpPort).String(), true)
	for name, c := range map[string]*http.Client{"another node": other.client, "another identity with HTTP/2": grpcCaller} {
		if got := other.mapUsers(c, users); !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}

// A new pod takes its share of the keys, and a pod that leaves gives up its keys. Under 1% move between the other pods.
func TestWireStickyMoves(t *testing.T) {
	t.Parallel()
	const users = 1000
	m := newStickyMesh(t, false, "header:x-user")
	all := m.addPlainEndpoints(11)
	for _, count := range []int{3, 10} {
		m.setPods(all[:count]...)
		before := m.mapUsers(m.client, users)
		m.setPods(all[:count+1]...)
		after := m.mapUsers(m.client, users)
		share := users / (count + 1)
		own, others := countMoves(before, after, all[count].PodName)
		t.Logf("a pod joins %d: it takes %d of %d keys, and %d move between the others", count, own, users, others)
		if own < share*3/4 || own > share*5/4 || others >= users/100 {
			t.Errorf("want about %d keys for the new pod, and under 1%% between the others", share)
		}
		m.setPods(all[1 : count+1]...)
		if _, others := countMoves(after, m.mapUsers(m.client, users), all[0].PodName); others >= users/100 {
			t.Errorf("when one of %d pods left, %d of %d keys moved between the others", count+1, others, users)
		}
	}
}

// Each kind of key keeps its pod, and the value can be added, changed and removed while the Service is in use.
func TestWireStickyKeys(t *testing.T) {
	t.Parallel()
	m := newStickyMesh(t, false, "round-robin")
	pods := m.addPlainEndpoints(3)
	m.setPods(pods...)
	h2 := m.caller.Client(t, m.clusterIP(1, httpPort).String(), true)
	header := func(format string) func(int) func(*http.Request) {
		return func(i int) func(*http.Request) { return addHeaders(strings.Split(fmt.Sprintf(format, i), "\n")...) }
	}
	host := func(i int) func(*http.Request) { return func(r *http.Request) { r.Host = fmt.Sprint("tenant-", i) } }
	for _, tt := range []struct {
		value    string
		client   *http.Client
		request  func(int) func(*http.Request)
		isSticky bool
	}{
		{"header:X-User", m.client, header("x-user: %d"), true},
		{"header:x-user", h2, header("Content-Type: application/grpc\nx-user: %d"), true},
		{"header:x-other", m.client, header("x-user: %d"), false},
		{"header:x-forwarded-for", m.client, header("X-Forwarded-For: 192.0.2.%d"), true},
		{"header::path", m.client, func(i int) func(*http.Request) { return withTarget(fmt.Sprint("/item?id=", i)) }, true},
		{"header::authority", m.client, host, true},
		{"header:host", m.client, host, true},
		{"cookie:JSESSIONID", m.client, header("Cookie: a=b; JSESSIONID=%d; c=d"), true},
		{"cookie:JSESSIONID", h2, header("Cookie: a=b\nCookie: JSESSIONID=%d"), true},
		{"cookie:JSESSIONID", m.client, header("Cookie: jsessionid=%d"), false},
		{"round-robin", m.client, header("Cookie: JSESSIONID=%d"), false},
	} {
		m.setBalancing(annotation.KeyLoadBalancing, tt.value)
		m.setPods(pods...)
		var rounds [2][]string
		for i := range 2 * 31 { // round robin gives each key another pod in the second round
			got := m.sendRequest(tt.client, "web", tt.request(i%31))
			if rounds[i/31] = append(rounds[i/31], got.seen.Server); got.header.Get("Set-Cookie") != "" {
				t.Errorf("%s: the mesh has set a cookie", tt.value)
			}
		}
		if slices.Equal(rounds[0], rounds[1]) != tt.isSticky || countDistinct(rounds[0]) != len(pods) {
			t.Errorf("%s: got %v, want all pods, and sticky to be %t", tt.value, rounds, tt.isSticky)
		}
	}
}

// The keys of pods that are gone but still listed are retried on another pod, and each key on the same one.
func TestWireStickyRetry(t *testing.T) {
	t.Parallel()
	m := newStickyMesh(t, false, "header:x-user")
	pods := m.addPlainEndpoints(2)
	for i := range 3 { // as many as there are retries
		gone := m.endpointAt(m.plain, uint16(9100+i))
		gone.PodName = fmt.Sprint("gone-", i)
		pods = append(pods, gone)
	}
	m.setPods(pods...)
	if got := m.mapUsers(m.client, 20); countDistinct(got) != 2 || slices.Contains(got, "503") || !slices.Equal(got, m.mapUsers(m.client, 20)) {
		t.Errorf("got %v, want the two pods that remain, and the same again", got)
	}
	m.setPods(pods[1:]...)
	var user atomic.Int64
	c := m.caller.Client(t, m.clusterIP(1, httpPort).String(), true)
	runConcurrently(20, func() { // each retry has a backoff
		for range 10 {
			if got, err := tryRequest(c, "web", addHeaders(fmt.Sprint("X-User: ", user.Add(1)))); got.seen.Server != "web-1" {
				t.Errorf("with one pod left, got %d (%v)", got.status, err)
			}
		}
	})
}

// An ejected pod's keys go where they would go without the pod.
func TestWireStickyEjection(t *testing.T) {
	t.Parallel()
	m := newStickyMesh(t, false, "header:x-user")
	pods, failing := m.addPlainEndpoints(2), m.endpointAt(m.plain, 9100)
	m.plain.ServeHTTP(t, ":9100", http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusInternalServerError) }))
	m.setPods(pods...)
	want, sticky := m.mapUsers(m.client, 60), m.balancing
	m.setBalancing(annotation.KeyEjectAfter, "3")
	m.balancing = m.balancing.Or(sticky)
	m.setPods(append(pods, failing)...)
	m.envoy.Eventually("the pod is ejected", func() bool { return !slices.Contains(m.mapUsers(m.client, 60), "500") })
	if got := m.mapUsers(m.client, 60); !slices.Equal(got, want) || m.countEjections("active") != 1 {
		t.Errorf("got %v with %d ejections, want %v", got, m.countEjections("active"), want)
	}
}

// Raw TCP connections to a sticky port, and the requests to a mesh hostname, are still spread.
func TestWireStickyOnlyHTTPServices(t *testing.T) {
	t.Parallel()
	m := newStickyMesh(t, false, "header:x-user")
	m.plain.serveGreeting(t, ":5432", "a")
	m.plain.serveGreeting(t, ":5433", "b")
	db := m.clusterIP(2, 5432)
	m.setKubePort(db, "db", m.endpointAt(m.plain, 5432), m.endpointAt(m.plain, 5433))
	if got := countResults(20, func() string { return m.readGreeting(m.caller, db.String()) }); len(got) != 2 {
		t.Errorf("raw TCP got %v", got)
	}
	c, err := resource.Cluster(resource.ServiceCluster{
		Name: "web", SNI: "8080", Protocol: port.HTTP, TrustDomain: trustDomain, Identities: []string{m.caller.spec.Identity.SPIFFE()}, Balancing: m.balancing,
	})
	if err != nil || c.GetLbConfig() != nil {
		t.Errorf("a mesh hostname has the settings %v (%v)", c.GetLbConfig(), err)
	}
}

// The estimate of a sticky port's table is close to the heap that it takes.
func TestWireStickyMemory(t *testing.T) {
	t.Parallel()
	const ports = 20
	m := newKubeMesh(t, false, "--concurrency", "4")
	client, plain := m.addUnnamedPod("client", "client"), m.addPlainPod()
	var all []resource.KubeEndpoint
	for i := range uint16(100) {
		plain.ServeHTTP(t, fmt.Sprint(":", 9000+i), wiretest.Echo("web"))
		all = append(all, resource.KubeEndpoint{Target: m.portOf(plain, 9000+i), Plaintext: true, PodName: fmt.Sprint("payments-7d9f8b6c54-x", 1000+i)})
	}
	index := byte(0)
	measure := func(value string, endpoints int) int {
		m.setBalancing(annotation.KeyLoadBalancing, value)
		before := m.readHeap()
		for range ports {
			index++
			m.setKubePort(m.clusterIP(index, httpPort), "web", all[:endpoints]...)
			c := client.Client(t, m.clusterIP(index, httpPort).String(), false)
			m.sendRequest(c, "web", addHeaders("Connection: close"))
		}
		return (m.readHeap() - before) / ports
	}
	measure("header:x-user", 2) // it allocates what all ports share
	for _, endpoints := range []int{10, 100} {
		plain, sticky, estimate := measure("round-robin", endpoints), measure("header:x-user", endpoints), resource.EstimateStickyTable(endpoints)
		t.Logf("with %d endpoints, a port takes %d bytes, and %d more if it is sticky", endpoints, plain, sticky-plain)
		if got := sticky - plain; got > estimate*3/2 || got < estimate/2 {
			t.Errorf("the table's estimate is %d", estimate)
		}
	}
}
