package publisher

import (
	"fmt"
	"net/http"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/xds/wiretest"
)

// selecting adds a header that selects pods to every request.
type selecting struct {
	http.RoundTripper
	name, value string
}

func (s selecting) RoundTrip(r *http.Request) (*http.Response, error) {
	r = r.Clone(r.Context())
	r.Header.Set(s.name, s.value)
	return s.RoundTripper.RoundTrip(r)
}

// With a real Envoy: callers of version v2 on port 9090 get 503 until a pod has this version,
// then only such pods, also while those are replaced, and 503 again after the last one. No
// request fails meanwhile, and none reaches a pod of another version.
func TestSubsetDuringRollout(t *testing.T) {
	t.Parallel()
	m := newWireMesh(t, wiretest.NewLab(t), "mesh-a.example")
	old := m.addReplica("payments-old", map[string]string{"version": "v1"})
	client := m.addPod("client", 0)
	const name = "payments.shop.mesh-a.example:9090"
	m.names.waitFor(t, "payments.shop.mesh-a.example")
	caller := func(header, value string) *http.Client {
		c := client.Client(t, "127.0.0.1:15001", true)
		c.Transport = selecting{RoundTripper: c.Transport, name: header, value: value}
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
	m.publish(pods[3].record, model.Draining)
	wiretest.Eventually(t, "the last pod is not called any more", func() bool { got, _ := serverOf(v2, name); return got == none })
	expect("a draining pod by its name", byName, none)
	if n := old.served.Load(); n != 0 {
		t.Errorf("%d requests reached version v1 after the last pod of v2", n)
	}
}
