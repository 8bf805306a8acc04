package upgrade

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// A registrar of v0.6.0 does not control an old Envoy, and its DaemonSet's rollout waits for the old pod. After a rollback to
// that release, a drain therefore ends although a connection is still open.
func TestRollbackEndsDrain(t *testing.T) {
	c := newCluster(t, today)
	found, err := c.client.Lookup(t.Context(), service)
	if err != nil || len(found.Addresses) == 0 {
		t.Fatalf("lookup of %s: %+v (%v)", service, found, err)
	}
	conn, err := node.Dial(t.Context(), c.client.Netns, "tcp", net.JoinHostPort(found.Addresses[0], "5432"))
	must(t, err)
	defer conn.Close()
	_, err = conn.Read(make([]byte, 1))
	must(t, err)
	old := c.Envoy
	_, err = c.SurgeEnvoy(t.Context())
	must(t, err)
	ended := make(chan string, 1)
	go func() {
		out, err := c.DrainEnvoy(t.Context(), old, "--rollback-limit=1ms", "--limit=1m")
		ended <- fmt.Sprint(out, err)
	}()
	nodetest.Eventually(t, waitTimeout, func() string {
		if text, err := c.StatusText(t.Context()); !strings.Contains(text, "held by") {
			return fmt.Sprint(text, err)
		}
		return ""
	})
	if len(ended) > 0 {
		t.Fatalf("the drain has ended before the rollback: %s", <-ended)
	}
	c.replaceRegistrar(t, "releases/6")
	if out := <-ended; !strings.Contains(out, "a registrar of v0.6.0 has run for 1ms, and this Envoy is still in use") {
		t.Errorf("the drain has ended with %q", out)
	}
}
