package federation

import (
	"fmt"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
)

// The ingress forwards encrypted bytes, so it cannot tell that a peer's HTTP connection is idle, or ask the peer to close
// it. Its Envoy finishes draining nevertheless, because the peer replaces old connections. No request fails, even if it
// lasts longer than a connection is reused.
func TestIngressHandover(t *testing.T) {
	p := startPair(t, 1)
	callOnce := func(port int) {
		load.Get(t, p.client, "-n", "1", fmt.Sprintf("http://%s:%d/", payments, port)).Stop(t, fromService("payments", port))
	}
	// This client has another identity, so it does not reuse the idle connections.
	busy := addPod(t, p.Consumer, node.PodSpec{Name: "busy", Annotations: map[string]string{"endpoint.aether.io/ports": "none"}})
	loads := map[int]load.Group{}
	for _, port := range []int{8080, 9090} {
		callOnce(port) // leaves an idle connection
		url := fmt.Sprintf("http://%s:%d/", payments, port)
		loads[port] = load.Group{load.Get(t, busy, "-rate", "5", "-duration", "63s", url), load.Get(t, busy, "-n", "1", "-timeout", "2m", url+"?hold=63s")}
	}
	if err := p.Owner.ReplaceEnvoy(t.Context()); err != nil {
		t.Error(err)
	}
	for port, group := range loads {
		group.Stop(t, fromService("payments", port))
	}
	callOnce(8080)
	callOnce(9090)
}
