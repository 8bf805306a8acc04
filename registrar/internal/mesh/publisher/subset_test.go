package publisher

import (
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/wiretest"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// selectorTransport adds a header that selects pods to every request.
type selectorTransport struct {
	http.RoundTripper
	name, value string
}

func (s selectorTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(s.name, s.value)
	return s.RoundTripper.RoundTrip(r)
}

// With a real Envoy, callers that select version v2 on port 9090 get 503 until a pod has that version. They then
// reach only v2 pods, even while those are being replaced, and get 503 again after the last is removed. No request
// fails in between, and none reaches a pod of another version.
func TestSubsetDuringRollout(t *testing.T) {
	t.Parallel()
	m := newWireMesh(t, wiretest.NewLab(t), "mesh-a.example")
	old := m.addReplica("payments-old", map[string]string{"version": "v1"})
	client := m.addPod("client", 0)
	const name = "payments.shop.mesh-a.example:9090"
	m.names.waitFor(t, "payments.shop.mesh-a.example")
	caller := func(header, value string) *http.Client {
		c := client.Client(t, "127.0.0.1:15001", true)
		c.Transport = selectorTransport{RoundTripper: c.Transport, name: header, value: value}
		return c
	}
	expect := func(what string, c *http.Client, want string) {
		t.Helper()
		if got, err := serverOf(c, name); err != nil || got != want {
			t.Errorf("%s: got %q, %v, want %q", what, got, err, want)
		}
	}
	const none = "503 service unavailable"
	v2, byName := caller("X-Aether-Subset-Version", "v2"), caller("X-Aether-Pod", "payments-3")
	expect("before the first pod", v2, none)

	pods := []*replica{m.addReplica("payments-0", map[string]string{"version": "v2"})}
	wiretest.Eventually(t, "the first pod is called", func() bool { got, _ := serverOf(v2, name); return got == "9090" })
	var calls atomic.Int64
	var wg sync.WaitGroup
	stop := make(chan struct{})
	for range 3 {
		c := caller("X-Aether-Subset-Version", "v2")
		wg.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
				}
				if server, err := serverOf(c, name); err != nil || server != "9090" {
					t.Errorf("call %d: got %q, %v", calls.Load(), server, err)
					return
				}
				calls.Add(1)
			}
		})
	}
	for i := range 3 {
		pods = append(pods, m.addReplica(fmt.Sprint("payments-", i+1), map[string]string{"version": "v2"}))
		m.removeReplica(pods[i], &calls)
	}
	expect("a pod by its name", byName, "9090")
	close(stop)
	wg.Wait()
	if n := old.served.Load(); n != 0 {
		t.Errorf("%d of %d requests reached version v1", n, calls.Load())
	}
	m.publishRecord(pods[3].record, model.Draining)
	wiretest.Eventually(t, "the last pod is not called any more", func() bool { got, _ := serverOf(v2, name); return got == none })
	expect("a draining pod by its name", byName, none)
	if n := old.served.Load(); n != 0 {
		t.Errorf("%d requests reached version v1 after the last pod of v2", n)
	}
}

// selectPod sends a request with headers such as "X-Aether-Pod: payments-1". It returns the port
// that served the request, or the status and the reason of the refusal.
func selectPod(t *testing.T, c *http.Client, authority string, fields ...string) string {
	t.Helper()
	r, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+authority+"/", nil)
	must(t, err)
	for _, f := range fields {
		name, value, _ := strings.Cut(f, ": ")
		r.Header.Add(name, value)
	}
	response, err := c.Do(r)
	must(t, err)
	defer func() { _ = response.Body.Close() }()
	if response.StatusCode != http.StatusOK {
		return fmt.Sprint(response.StatusCode, " ", response.Header.Get(resource.ReasonHeader))
	}
	return response.Header.Get("X-Server")
}

// With a real Envoy, after 1,100 selections that match no pod, Envoy has requested only a limited number of
// clusters, new selections that match still work, and so do the earlier selections as soon as a pod matches them.
func TestUnmatchedSubsetsLeaveRoom(t *testing.T) {
	t.Parallel()
	m := newWireMesh(t, wiretest.NewLab(t), "mesh-a.example")
	m.addReplica("payments-0", map[string]string{"version": "v1", "note": "a &|]]\u00e4"})
	m.addReplica("payments-1", map[string]string{"version": "v2", "tier": "gold"})
	c := m.addPod("client", 0).Client(t, "127.0.0.1:15001", true)
	const host, none = "payments.shop.mesh-a.example", "503 no ready pod matches"
	m.names.waitFor(t, host)
	version := func(i int) string { return fmt.Sprint("X-Aether-Subset-Version: junk-", i) }
	for i := range 1100 {
		if got := selectPod(t, c, host+":9090", version(i)); !strings.HasPrefix(got, "503 ") {
			t.Fatalf("selection %d: got %q", i, got)
		}
	}
	requested := len(m.cache.Demanded(cache.OnDemandCluster))
	if requested > 100 {
		t.Errorf("Envoy has requested %d clusters", requested)
	}
	for _, tt := range [][]string{
		{host + ":9090", version(1100)},
		{host + ":9090", "X-Aether-Subset-Version: v1", "X-Aether-Subset-Tier: gold"}, // two different pods
		{host + ":9090", "X-Aether-Pod: payments-9"},
		{host + ":7777", "X-Aether-Subset-Version: v1"},
		{"unknown.shop.mesh-a.example", "X-Aether-Subset-Version: v1"},
	} {
		if got := selectPod(t, c, tt[0], tt[1:]...); got != none {
			t.Errorf("%q: got %q, want %q", tt, got, none)
		}
	}
	if got := selectPod(t, c, "subset.invalid", "X-Portolan-Subset: "+host+"?version=forged"); !strings.HasPrefix(got, "404 ") {
		t.Errorf("a forged selection: got %q, want 404", got)
	}
	if n := len(m.cache.Demanded(cache.OnDemandCluster)); n != requested {
		t.Errorf("Envoy has requested %d more clusters for selections without a pod", n-requested)
	}
	for _, tt := range [][]string{
		{"9090", host + ":9090", "X-Aether-Subset-Version: v1"},
		{"9090", host + ":9090", "X-Aether-Subset-Version: v2", "X-Aether-Subset-Tier: gold", "X-Aether-Pod: payments-1"},
		{"8080", host, "X-Aether-Subset-Note: a &|]]\u00e4"},
		{"8080", host + ":8080", "X-Aether-Pod: payments-0"},
	} {
		if got := selectPod(t, c, tt[1], tt[2:]...); got != tt[0] {
			t.Errorf("%q: got %q, want %q", tt[1:], got, tt[0])
		}
	}
	// Envoy has a cluster for the first selection, and has never requested one for the last.
	for _, i := range []int{0, 1099} {
		m.addReplica(fmt.Sprint("payments-junk-", i), map[string]string{"version": fmt.Sprint("junk-", i)})
		wiretest.Eventually(t, "the new pod is called", func() bool { return selectPod(t, c, host+":9090", version(i)) == "9090" })
	}
}

// With a real Envoy, selections of pods that were replaced leave room for selections of new pods, and work again
// when their pod returns, although Envoy never requests a cluster twice.
func TestFormerSubsetsLeaveRoom(t *testing.T) {
	t.Parallel()
	m := newWireMesh(t, wiretest.NewLab(t), "mesh-a.example")
	pod := m.addReplica("payments-0", nil)
	c := m.addPod("client", 0).Client(t, "127.0.0.1:15001", true)
	const host = "payments.shop.mesh-a.example"
	m.names.waitFor(t, host)
	replace := func(i int) {
		m.generation++
		m.OnRegistry(registry.Event{Kind: registry.Delete, UID: pod.record.UID, Generation: m.generation})
		pod.record.UID, pod.record.PodName = fmt.Sprint("uid-", m.generation), fmt.Sprint("payments-", i)
		m.publishRecord(pod.record, model.Healthy)
		wiretest.Eventually(t, pod.record.PodName+" is called", func() bool { return selectPod(t, c, host, "X-Aether-Pod: "+pod.record.PodName) == "8080" })
	}
	for i := range 40 {
		replace(i)
	}
	if n := m.Subsets().Count; n > 14 { // 13 without a pod, at a limit of 10
		t.Errorf("%d subsets have a cluster", n)
	}
	replace(30)
	replace(0)
}
