package publisher

import (
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// onDemand responds to requests for names that are not in the cache, because one pending name would delay all
// others. It also updates whether an Envoy is connected.
func (p *Publisher) onDemand(d cache.Demand) {
	d = p.kube.OnDemand(d)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.updateConnected()
	p.evictUnsubscribed(d.Dropped) // makes room for other unknown names
	b := batch.New(p.log)
	for _, key := range d.Wanted {
		switch key.Kind {
		case cache.OnDemandCluster:
			p.setCluster(b, key.Name, cache.OnDemandCluster)
		case cache.Endpoints:
			p.setEndpointsByName(b, key.Name)
		case cache.Secret, cache.Route, cache.WildcardCluster, cache.Listener:
			// These resources are never built on demand. Any that exist are in the cache, possibly added after the
			// request.
			b.Absent = append(b.Absent, key)
		case cache.Extension: // never absent: see renewAccessFilters
		}
	}
	p.renewAccessFilters(b, d)
	b.ApplyTo(p.cache)
	// A request can make an alias part of a service, and can reach the cap
	// of unknown names.
	p.flushChanges()
	p.routes.Update(false)
}

// evictUnsubscribed removes cached resources that no longer have a subscriber.
func (p *Publisher) evictUnsubscribed(dropped []cache.Key) {
	// Resources that were built on demand are kept while a client subscribes to
	// them. Routes and secrets are always kept, because the next Envoy needs them.
	made := slices.DeleteFunc(slices.Clone(dropped), func(k cache.Key) bool {
		return k.Kind != cache.OnDemandCluster && k.Kind != cache.Endpoints
	})
	// A change may have added a load assignment again after the last client had
	// unsubscribed from it.
	for _, key := range dropped {
		if key.Kind == cache.OnDemandCluster {
			made = append(made, cache.Key{Kind: cache.Endpoints, Name: key.Name})
		}
	}
	left := batch.New(p.log)
	for _, key := range p.cache.Evict(made...) {
		switch g, ok := p.clusters[key.Name]; {
		case ok && g.both && key.Kind == cache.OnDemandCluster:
			g.both = false
			p.clusters[key.Name] = g
		case ok && g.kind == key.Kind:
			p.untrackCluster(key.Name)
		}
		// Other clients may still subscribe to its endpoints, and an Envoy that has lost only its on-demand stream
		// still uses the cluster.
		if endpoints := (cache.Key{Kind: cache.Endpoints, Name: key.Name}); key != endpoints && p.cache.Subscribed(endpoints) {
			p.setEndpointsByName(left, key.Name)
		}
		// Envoy drops the endpoints of a removed cluster but stays subscribed to the cluster itself, which
		// must be sent again when its pods return.
		if _, cached := p.clusters[key.Name]; !cached && !p.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: key.Name}) {
			p.engine.Forget(key.Name)
		}
	}
	left.ApplyTo(p.cache)
}

// updateConnected updates whether an Envoy of this node is connected.
func (p *Publisher) updateConnected() {
	connected := p.cache.Metrics().Envoys > 0
	if connected == p.connected {
		return
	}
	p.connected = connected
	p.notifyWaiters()
	if connected {
		p.log.Info("envoy connected")
		return
	}
	p.log.Warn("no Envoy is connected any more")
}

// setAllUpstreams adds the clusters of all declared upstreams, so that every Envoy has them before the first
// request. They are never removed, because removing a name from the wildcard subscription while it is also
// requested on demand makes its requests fail for seconds. A name that was requested on demand stays on demand.
func (p *Publisher) setAllUpstreams(b *batch.Batch) {
	for _, key := range slices.SortedFunc(maps.Keys(p.pods), model.AttachmentKey.Compare) {
		p.setUpstreams(b, p.pods[key].pod)
	}
}
