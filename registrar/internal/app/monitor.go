package app

import (
	"context"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/xds/resource"
)

const (
	// unreachableTimeout is how long the peer of a raw TCP connection may send nothing while data waits
	// for it. Envoy's keepalive allows the same time on an idle connection.
	unreachableTimeout = 45 * time.Second
	// monitorInterval is how often the node's sockets are listed.
	monitorInterval = 10 * time.Second
)

// monitorConnections resets Envoy's connections to unreachable pods and ingresses until ctx is canceled.
// Envoy shares the node's network namespace with the registrar.
func (d *daemon) monitorConnections(ctx context.Context) {
	log := d.component("connections")
	monitor := connection.Monitor{Path: "/proc/thread-self/ns/net", Port: resource.InboundPort, Timeout: unreachableTimeout}
	ticker := time.NewTicker(monitorInterval)
	defer ticker.Stop()
	for failed := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		peers, err := monitor.ResetUnreachable(time.Now(), d.publisher.ImportedEndpoints()...)
		if len(peers) > 0 {
			log.Warn("reset connections to unreachable peers", "count", len(peers), "first", peers[0].String())
		}
		if err != nil && !failed {
			log.Warn("cannot reset connections to unreachable peers", "error", err)
		}
		failed = err != nil
	}
}
