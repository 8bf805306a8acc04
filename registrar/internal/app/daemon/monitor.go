package daemon

import (
	"context"
	"errors"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
)

// monitorConnections resets Envoy's connections to unreachable pods and ingresses until ctx is canceled.
// Envoy shares the node's network namespace with the registrar, but only the ingress dials from it. All other
// calls leave from the network namespaces of pods.
func (d *daemon) monitorConnections(ctx context.Context) {
	log := d.componentLogger("connections")
	if d.kernel.LacksReset {
		log.Warn("node failure detection will be delayed", "error", d.kernel.noReset)
		return
	}
	monitor := podnet.NewMonitor()
	inPods := podnet.PodMonitor{Cache: &d.sockets}
	ticker := time.NewTicker(podnet.MonitorInterval)
	defer ticker.Stop()
	for failed := false; ; {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
		ingresses := d.publisher.ImportedEndpoints()
		slices.SortFunc(ingresses, netip.AddrPort.Compare)
		ingresses = slices.Compact(ingresses)
		peers, err := monitor.ResetUnreachable(time.Now())
		podPeers, podErr := inPods.ResetUnreachable(time.Now(), d.pods.Pods(), ingresses...)
		peers, err = append(peers, podPeers...), errors.Join(err, podErr)
		if len(peers) > 0 {
			log.Warn("reset connections to unreachable peers", "count", len(peers), "first", peers[0].String())
		}
		if err != nil && !failed {
			log.Warn("cannot reset connections to unreachable peers", "error", err)
		}
		failed = err != nil
	}
}
