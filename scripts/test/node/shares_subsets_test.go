package node

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"sync"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// addSelectable adds a pod with a mesh hostname and the metadata keys k0, k1 and so on. It returns a function with which
// the pod calls itself, and selects by the keys whose bits are set.
func (n neighbors) addSelectable(t *testing.T, namespace string, keys int) (call func(bits int) (problem string)) {
	t.Helper()
	spec := servingPod("selectable", "http:8080")
	spec.Annotations = map[string]string{annotation.KeyPorts: "8080"}
	for i := range keys {
		spec.Annotations[fmt.Sprint("metadata.endpoint.aether.io/k", i)] = "v"
	}
	p := n.addNamed(t, namespace, spec)
	transport := &http.Transport{MaxIdleConnsPerHost: 16, DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return node.Dial(ctx, p.Netns, "tcp", "127.0.0.1:15001")
	}}
	t.Cleanup(transport.CloseIdleConnections)
	call = func(bits int) string {
		request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://selectable."+namespace+".aether.internal/", nil)
		if err != nil {
			return err.Error()
		}
		for i := range keys {
			if bits&(1<<i) != 0 {
				request.Header.Set(fmt.Sprint("X-Aether-Subset-K", i), "v")
			}
		}
		response, err := transport.RoundTrip(request)
		if err != nil {
			return err.Error()
		}
		if _ = response.Body.Close(); response.StatusCode != http.StatusOK {
			return fmt.Sprintf("subset %b of %s: %s", bits, namespace, response.Status)
		}
		return ""
	}
	wait.For(t, func() string { return call(0) })
	return call
}

// exhaustSubsets makes ops select its pod by combinations of ten keys. shop must still get a new subset.
func exhaustSubsets(t *testing.T, n neighbors) {
	t.Helper()
	const subsets, workers = 1000, 10
	callOps, callShop := n.addSelectable(t, ops, 10), n.addSelectable(t, shop, 1)
	var calls sync.WaitGroup
	for first := 1; first <= workers; first++ {
		calls.Go(func() {
			for bits := first; bits <= subsets; bits += workers {
				if problem := callOps(bits); problem != "" {
					t.Error(problem)
					return
				}
			}
		})
	}
	calls.Wait()
	if problem := callShop(1); problem != "" {
		t.Error(problem)
	}
}
