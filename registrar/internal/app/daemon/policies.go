package daemon

import (
	"context"
	"net/netip"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/recheck"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/podnet"
)

// followPolicyChanges applies changes of policies and labels to Envoy's pooled connections until ctx is canceled.
func followPolicyChanges(ctx context.Context, d *daemon) {
	recheck.Run(ctx, recheck.Config{
		Source: d.cluster.source, Relabels: &d.cluster.relabels, ListPods: d.pods.Pods,
		ListPeers: func(pod model.Pod) ([]netip.AddrPort, error) { return podnet.ListPeers(d.sockets.List, pod) },
		Apply:     publisher.NewPolicies(d.publisher).Recheck, Log: d.componentLogger("policies"),
	})
}
