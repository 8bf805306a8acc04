package upgrade

import (
	"errors"
	"fmt"
	"net"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// A pod that v0.5.0 has started counts its refused connections after the upgrade, and is still refused after the rollback.
func TestRefusalsAfterUpgrade(t *testing.T) {
	const older = "5"
	c := newCluster(t, older, nodetest.MetricsFlag, "--sweep-interval=200ms")
	nodetest.AddPod(t, c.Node, node.PodSpec{Name: "db-1", Annotations: map[string]string{annotation.KeyService: "db", annotation.KeyPorts: "5432=tcp"}})
	dial := func() string {
		resolved, err := c.client.Lookup(t.Context(), "db.aether.internal")
		if err != nil || len(resolved.Addresses) == 0 {
			return fmt.Sprintf("look up db: %+v, %v", resolved, err)
		}
		conn, err := node.Dial(t.Context(), c.client.Netns, "tcp", net.JoinHostPort(resolved.Addresses[0], "5432"))
		if err == nil {
			_ = conn.Close()
		}
		if !errors.Is(err, syscall.ECONNREFUSED) {
			return fmt.Sprintf("got %v, want a refusal", err)
		}
		return ""
	}
	nodetest.Eventually(t, waitTimeout, dial)
	for _, release := range []string{today, older} {
		c.replaceRegistrar(t, release)
		nodetest.Eventually(t, waitTimeout, func() string {
			if problem := dial(); problem != "" {
				t.Fatal(problem)
			}
			if release == today && nodetest.SumMetric(t, "portolan_failed_connections_total", `source_service="client"`, `failure="no ready pod"`) == 0 {
				return "no refusal is counted"
			}
			return ""
		})
		c.checkTCP(t)
	}
}
