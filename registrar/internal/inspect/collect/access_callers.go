package collect

import (
	"cmp"
	"context"
	"errors"
	"net/netip"
	"os"
	"slices"
	"time"

	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	auditcollect "github.com/portolan-mesh/portolan/registrar/internal/inspect/audit/collect"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// envoyCallers is what the newest Envoy has counted.
type envoyCallers struct {
	calls   nodemetrics.InboundCounts
	last    map[stats.Call]auditcollect.LastCall
	started time.Time
	limits  nodemetrics.Limits
}

// WatchCallers dates the calls to this node's pods until ctx is canceled.
func (c *Counters) WatchCallers(ctx context.Context) {
	ticker := time.NewTicker(auditcollect.SampleInterval)
	defer ticker.Stop()
	for {
		_, _ = c.sampleCallers(ctx) // the access command reports an error that persists
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

// sampleCallers is like readEnvoyCallers, without the limits.
func (c *Counters) sampleCallers(ctx context.Context) (envoyCallers, error) {
	if !c.isEnabled() {
		return envoyCallers{}, errors.New("the registrar runs without --envoy-admin-path")
	}
	if err := c.dating.Acquire(ctx, 1); err != nil {
		return envoyCallers{}, err
	}
	defer c.dating.Release(1)
	calls, err := nodemetrics.New(c.cfg).ReadInbound(ctx)
	if err != nil {
		return envoyCallers{}, err
	}
	// Envoy creates its admin socket when it starts. Its uptime statistic lags by seconds, so it would give a different
	// start each time. If another Envoy has taken over since the first request, its start only understates what is known.
	socket, err := os.Stat(string(c.cfg.FindEnvoy()))
	if err != nil {
		return envoyCallers{calls: calls}, err
	}
	return envoyCallers{calls: calls, started: socket.ModTime(), last: c.timeline.AddSample(time.Now(), socket.ModTime(), calls)}, nil
}

func (c *Counters) readEnvoyCallers(ctx context.Context) (envoyCallers, error) {
	callers, err := c.sampleCallers(ctx)
	if err == nil {
		callers.limits, err = c.readLimits(ctx)
	}
	return callers, err
}

// listPeers returns the pods that this node knows, by address.
func (c *Access) listPeers() map[netip.Addr]auditcollect.Peer {
	peers := map[netip.Addr]auditcollect.Peer{}
	for _, ep := range c.src.Registry.Snapshot() {
		for _, address := range ep.Addresses {
			peers[address] = auditcollect.Peer{Name: podName(ep), Identity: ep.Identity, IsCaptured: ep.Metadata[model.ServicesKey] != "", Joined: ep.Since}
		}
	}
	for _, p := range c.src.Pods.Pods() {
		for _, address := range p.Addresses {
			peers[address] = auditcollect.Peer{Name: p.Namespace + "/" + p.Name, Identity: p.Identity, IsCaptured: p.Services.State == model.ServicesOn, Joined: p.Since}
		}
	}
	return peers
}

// listDefaultUsers returns the workloads of this node's mesh pods that have the default ServiceAccount, by namespace.
func (c *Access) listDefaultUsers() map[string][]string {
	users, workloads := map[string][]string{}, c.indexWorkloads()
	for _, p := range c.src.Pods.Pods() {
		name := cmp.Or(workloads[p.UID].Owner, "Pod "+p.Name)
		if p.Identity.Account == model.DefaultAccount && !slices.Contains(users[p.Namespace], name) {
			users[p.Namespace] = append(users[p.Namespace], name)
		}
	}
	return users
}

// indexWorkloads returns this node's pods in the Kubernetes API, by UID.
func (c *Access) indexWorkloads() map[string]model.Workload {
	byUID := map[string]model.Workload{}
	if c.src.Cluster != nil {
		workloads, _ := c.src.Cluster.Source.Pods()
		for _, w := range workloads {
			byUID[w.ObjectUID] = w
		}
	}
	return byUID
}
