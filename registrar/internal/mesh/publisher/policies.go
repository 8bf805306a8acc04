package publisher

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kube"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Policies changes a Publisher's resources so that NetworkPolicies keep their meaning. It is safe for concurrent use.
type Policies struct {
	cache *cache.Cache
	log   *slog.Logger
	kube  *kube.Publisher

	// lock is Publisher.mu, which guards the tables.
	lock     sync.Locker
	pods     *podTable
	clusters *clusterTable
}

// NewPolicies returns the Policies of a Publisher.
func NewPolicies(p *Publisher) Policies {
	return Policies{cache: p.cache, log: p.log, kube: p.kube, lock: &p.mu, pods: p.pods, clusters: p.clusters}
}

// SetPortMode applies the setting services.port. It gives Envoy until ctx is done to accept the relays, before the
// clusters that need them.
func (p Policies) SetPortMode(ctx context.Context, mode model.PortMode) {
	p.lock.Lock()
	p.pods.setMode(mode)
	hasRelays := mode.DialsTarget() && p.pods.serviceClusters != nil
	p.lock.Unlock()
	if hasRelays && !p.cache.Held() {
		p.awaitRelays(ctx)
	}
	p.kube.SetPortMode(mode)
}

func (p Policies) awaitRelays(ctx context.Context) {
	_, relays := resource.Relays()
	var keys []cache.Key
	for _, l := range relays {
		keys = append(keys, cache.Key{Kind: cache.Listener, Name: l.GetName()})
	}
	done := make(chan struct{})
	defer p.cache.Await(keys, func(cache.Result) { close(done) })()
	select {
	case <-done:
	case <-ctx.Done():
		p.log.Warn("dialing target ports before Envoy has acknowledged the relays")
	}
}

// DescribeUnacknowledged names a cluster with which an Envoy may still dial the port of the previous services.port, or
// returns "". Once it has returned "", it does so until the next SetPortMode, so that a starting Envoy does not count.
func (p Policies) DescribeUnacknowledged() string {
	p.lock.Lock()
	defer p.lock.Unlock()
	if p.pods.isModeAcknowledged {
		return ""
	}
	if err := p.checkClusters(); err != nil {
		return fmt.Sprintf("Envoy does not have the clusters for services.port=%s yet: %v", p.pods.mode, err)
	}
	p.pods.isModeAcknowledged = true
	return ""
}

// checkClusters returns nil if the clusters of all Envoys dial as the mode says. The caller holds lock.
func (p Policies) checkClusters() error {
	if p.cache.Held() {
		return errors.New("the registrar has not restored its pods")
	}
	// This comes first, because a reconnecting Envoy subscribes to all its load assignments before it acknowledges anything.
	if err := p.cache.Check(p.pods.serviceClusters, false); err != nil {
		return err
	}
	// Envoy acknowledges a Service's cluster while it still uses the previous version. It unsubscribes from that version's
	// load assignment only when the new version is active.
	for _, name := range p.cache.Demanded(cache.Endpoints) {
		cluster := cache.FindCluster(name)
		names := cache.AssignmentNames(cluster)
		dials15009 := name == names[resource.Dial15009]
		if resource.IsKubeCluster(name) && name != names[resource.DialPeer] && dials15009 == p.pods.mode.DialsTarget() {
			return fmt.Errorf("cluster %s still dials the previous port", cluster)
		}
	}
	return nil
}

// Recheck makes Envoy keep replacing the pooled connections of the clusters whose names choose returns, until the next call.
// Envoy replaces each cluster that enters or leaves that set, and forgets its ejections. choose may block, and must not modify
// its result later.
func (p Policies) Recheck(choose func([]model.PooledCluster) map[string]bool) {
	p.lock.Lock()
	clusters := p.clusters.listPooled()
	p.lock.Unlock()
	names := choose(append(clusters, p.kube.ListPooled()...))

	p.kube.SetRechecked(names)
	p.lock.Lock()
	defer p.lock.Unlock()
	b := batch.New(p.log)
	p.clusters.setRechecked(b, names)
	b.ApplyTo(p.cache)
}
