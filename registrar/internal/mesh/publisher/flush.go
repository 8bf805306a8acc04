package publisher

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// pendingChange holds the changes of one service that are not in the cache yet.
type pendingChange struct {
	shape, clusters, gone bool
	// ports whose endpoints may have changed.
	ports map[uint16]struct{}
	// resolvable are unknown names that belong to the service now.
	resolvable map[string]struct{}
	// unsaved is set if the service's entry must be saved first, because a restarted registrar resumes from the
	// saved step. Endpoint-only changes never wait for a save.
	unsaved bool
	// waiters are closed once the change is applied.
	waiters []chan struct{}
}

// pendingChanges holds the changes that are not in the cache yet, by service.
type pendingChanges map[model.ServiceKey]*pendingChange

// listReady returns the sorted services whose changes need not wait for the disk, or all services if the disk is late.
func (c pendingChanges) listReady(late bool) []model.ServiceKey {
	// Services with the same name in different namespaces hand the flat name over to each other. Their virtual
	// hosts must change together, or the table would contain the name twice or not at all.
	unsaved := map[string]bool{}
	for key, pc := range c {
		if pc.unsaved {
			unsaved[key.Name] = true
		}
	}
	var ready []model.ServiceKey
	for key, pc := range c {
		if late || !pc.unsaved && (!pc.shape && !pc.gone || !unsaved[key.Name]) {
			ready = append(ready, key)
		}
	}
	slices.SortFunc(ready, model.ServiceKey.Compare)
	return ready
}

// flushChanges collects the engine's changes and applies those that need not wait. The
// caller holds mu.
func (p *Publisher) flushChanges() {
	for _, ch := range p.engine.TakeDirty() {
		pc := p.pending[ch.Service]
		if pc == nil {
			pc = &pendingChange{ports: map[uint16]struct{}{}, resolvable: map[string]struct{}{}}
			p.pending[ch.Service] = pc
		}
		pc.shape = pc.shape || ch.Shape
		pc.clusters = pc.clusters || ch.Clusters
		pc.gone = ch.Gone
		for _, n := range ch.Ports {
			pc.ports[n] = struct{}{}
		}
		for _, n := range ch.Resolvable {
			pc.resolvable[n] = struct{}{}
		}
		if ch.Entry {
			pc.unsaved = pc.unsaved || ch.Shape || ch.Clusters || ch.Gone
			p.dns.markUnsaved(ch.Service)
			p.wakeBackground()
		}
	}
	for _, c := range p.engine.TakeContests() {
		p.log.Warn("pods of several nodes claim one address; only the owner gets requests",
			"address", c.Addr.String(), "owner", c.Owner.UID, "owner_node", c.Owner.Node, "owner_service", c.Owner.Service.String(),
			"other", c.Other.UID, "other_node", c.Other.Node, "other_service", c.Other.Service.String(),
			"hint", "either the previous pod's record is about to be removed, or a node claims an address that it does not own")
	}
	p.applyPending()
}

// applyPending publishes the pending changes that need not wait for the disk. The caller holds mu.
func (p *Publisher) applyPending() {
	ready := p.pending.listReady(p.dns.isSaveOverdue(p.cfg.Now()))
	if len(ready) > 0 {
		p.applyServices(ready)
	}
	// The pods capture a port only after the cache has its resources.
	tcp := make(map[model.ServiceKey]tcpService, len(ready))
	for _, key := range ready {
		n := p.dns.services[key]
		tcp[key] = tcpService{address: n.address, tcp: n.tcp, ready: p.engine.ReadyTCPPorts(key)}
	}
	p.complete = p.complete || p.synced && len(p.pending) == 0
	p.ports.update(tcp, p.complete)
	p.wakeExports()
	if p.watched > 0 {
		p.notifyWaiters()
	}
}

// applyServices puts the pending changes of these services into the cache, as one batch, and then awaits the steps
// that they are part of.
func (p *Publisher) applyServices(ready []model.ServiceKey) {
	b := batch.New(p.log)
	var stepping []model.ServiceKey
	urgent := false
	var waiters []chan struct{}
	for _, key := range ready {
		pc := p.pending[key]
		delete(p.pending, key)
		waiters = append(waiters, pc.waiters...)
		p.renewClusters(b, key, pc)
		p.routes.RenewPods(key)
		p.applyToExports(b, key, pc)
		if pc.shape || pc.gone {
			shape, _ := p.engine.Shape(key)
			p.applyShape(b, key, shape)
			stepping = append(stepping, key)
			urgent = urgent || len(shape.Await) > 0
		}
	}
	if len(stepping) > 0 {
		// Do this once per batch, because at startup the batch contains every service in the mesh.
		p.setAllUpstreams(b)
	}
	p.exports.setIngress(b)
	b.ApplyTo(p.cache)
	p.routes.Update(urgent)
	for _, key := range stepping {
		p.awaitStep(key)
	}
	for _, ch := range waiters {
		close(ch)
	}
}

// applyShape applies a change of a service's names and ports. The zero shape means
// that the service was removed.
func (p *Publisher) applyShape(b *batch.Batch, key model.ServiceKey, shape projection.View) {
	p.routes.Set(key, shape.VirtualHosts)
	if p.dns.set(key, shape) {
		p.wakeBackground()
	}
	for _, c := range shape.Clusters {
		g, cached := p.clusters[c.Name]
		// A name that Envoy requested before it existed, or that was removed, is
		// still subscribed: Envoy will not request it again.
		switch {
		case cached && g.tombstone:
			// Replace the tombstone in the same subscription. On-demand tombstones are removed when Envoy disconnects,
			// but wildcard tombstones are not.
			p.setCluster(b, c.Name, g.kind)
		case cached && g.kind != cache.Endpoints:
		case p.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: c.Name}):
			p.setCluster(b, c.Name, cache.OnDemandCluster)
		case !cached && p.cache.Subscribed(cache.Key{Kind: cache.Endpoints, Name: c.Name}):
			p.setEndpointsByName(b, c.Name)
		}
	}
	for _, c := range shape.Conflicts {
		p.log.Warn("pods of a service disagree", "service", key.String(), "conflict", c)
	}
}

// renewClusters rebuilds the cached clusters of one service: all of them after a
// change of shape or clusters, else only the load assignments of the changed ports.
func (p *Publisher) renewClusters(b *batch.Batch, key model.ServiceKey, pc *pendingChange) {
	all := pc.shape || pc.clusters || pc.gone
	for _, name := range slices.Sorted(maps.Keys(p.names[key])) {
		g := p.clusters[name]
		_, changed := pc.ports[g.port]
		switch {
		case all:
			p.setCluster(b, name, g.kind)
		case changed && !g.tombstone:
			p.renewEndpoints(b, name, g)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(pc.resolvable)) {
		switch g, cached := p.clusters[name]; {
		case cached && g.service != key:
			p.setCluster(b, name, g.kind)
		case (!cached || g.kind == cache.Endpoints) && p.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: name}):
			p.setCluster(b, name, cache.OnDemandCluster) // a refused subset
		}
	}
}

// SetSelf sets this node's locality, if it was learned or changed after the start. Every
// load assignment prefers endpoints near it.
func (p *Publisher) SetSelf(l model.Locality) {
	p.kube.SetZone(l.Zone)
	p.mu.Lock()
	defer p.mu.Unlock()
	if l == p.assignments.self {
		return
	}
	p.assignments.self = l
	b := batch.New(p.log)
	for _, name := range slices.Sorted(maps.Keys(p.clusters)) {
		g := p.clusters[name]
		if g.tombstone || p.pending[g.service] != nil {
			continue // the pending change, which waits for the disk, renews all of them
		}
		p.renewEndpoints(b, name, g)
	}
	for _, name := range slices.Sorted(maps.Keys(p.exports.ports)) {
		p.exports.renewEndpoints(b, name)
	}
	b.ApplyTo(p.cache)
}

// renewEndpoints adds the load assignment of a cached cluster to the batch.
func (p *Publisher) renewEndpoints(b *batch.Batch, name string, g cachedCluster) {
	if c, ok := p.engine.Cluster(name); ok && (c.ID.Selector == "" || g.inUse == (len(c.Endpoints) > 0)) {
		p.assignments.set(b, c)
		return
	}
	// The name is an alias that the projection has dropped but Envoy still has, or a subset that gained its first
	// pod or lost its last pod.
	p.setCluster(b, name, g.kind)
}

// setCluster adds the current state of a cluster name to the batch: the cluster with its load assignment, a
// tombstone, or its removal. For kind Endpoints it adds the load assignment alone, for clients that do not read
// clusters.
func (p *Publisher) setCluster(b *batch.Batch, name string, kind cache.Kind) {
	if resource.IsExport(name) {
		p.exports.setCluster(b, name)
		return
	}
	if kind == cache.Endpoints {
		p.setEndpointsByName(b, name)
		return
	}
	a := p.resolveName(name)
	// At startup, the registrar sends upstreams to all Envoys before it knows which of them an Envoy has already
	// requested on demand. Such a cluster is then served with the same content through both the wildcard and the
	// on-demand subscription, because removing it from either would remove it from Envoy.
	old, cached := p.clusters[name]
	both := old.both || cached && old.kind == cache.WildcardCluster && kind == cache.OnDemandCluster
	kinds := []cache.Kind{kind}
	if both {
		kind, kinds = cache.WildcardCluster, []cache.Kind{cache.WildcardCluster, cache.OnDemandCluster}
	}
	if a.Alias && kind == cache.WildcardCluster && !both {
		// The cluster was an upstream before its service was removed. The name is now
		// only another spelling of the default port, and no client has requested it.
		p.engine.Forget(name)
		a = projection.Answer{Kind: projection.Refused}
	}
	p.untrackCluster(name)
	// Some clients still have the cluster because the change is delayed or rejected, and others read only its
	// endpoints. They must not keep endpoints for a name that no service owns.
	endpoints := cache.Key{Kind: cache.Endpoints, Name: name}
	var msg proto.Message
	switch a.Kind {
	case projection.Real:
		cluster, err := resource.Cluster(p.serviceCluster(a.Cluster))
		if err != nil {
			p.log.Error("cluster cannot be built; its name is refused", "cluster", name, "error", err)
			break
		}
		msg = cluster
		p.assignments.set(b, a.Cluster)
	case projection.Tombstone:
		msg = resource.Tombstone(name)
		b.Delete(endpoints)
	case projection.Refused:
		b.Delete(endpoints)
	}
	for _, k := range kinds {
		if msg == nil {
			b.Delete(cache.Key{Kind: k, Name: name})
			continue
		}
		b.Put(k, name, msg)
		if k == cache.OnDemandCluster && inUse(a) {
			b.HandOver = append(b.HandOver, name)
		}
	}
	if msg != nil {
		p.trackCluster(name, cachedCluster{
			service: a.Service, port: a.Cluster.ID.Port, kind: kind, both: both, tombstone: a.Kind == projection.Tombstone, inUse: inUse(a),
		})
	}
}

// inUse reports whether a new Envoy needs a cluster that another Envoy requested. Names that applications can
// generate freely must not outlive the Envoy that requested them. These are tombstones, subsets without a pod, and
// aliases, which the route table maps to the port's canonical cluster. Aliases for dialed addresses are kept,
// because they have no such route.
func inUse(a projection.Answer) bool {
	if a.Kind != projection.Real {
		return false
	}
	if a.Cluster.ID.Selector != "" {
		return len(a.Cluster.Endpoints) > 0
	}
	return !a.Alias || a.Cluster.ByAddress
}

func (p *Publisher) setEndpointsByName(b *batch.Batch, name string) {
	if _, ok := p.exports.ports[name]; ok {
		p.exports.setEndpoints(b, name)
		return
	}
	g, cached := p.clusters[name]
	switch {
	case !cached || g.kind == cache.Endpoints:
		p.untrackCluster(name)
	case p.pending[g.service] != nil:
		return // they are sent with the pending change, which may move the cluster to another port
	}
	c, ok := p.engine.Cluster(name)
	if !ok {
		b.Delete(cache.Key{Kind: cache.Endpoints, Name: name}) // the cache answers with an empty assignment
		return
	}
	p.assignments.set(b, c)
	if _, ok := p.clusters[name]; !ok {
		p.trackCluster(name, cachedCluster{service: c.ID.Service, port: c.ID.Port, kind: cache.Endpoints})
	}
}

// trackCluster records that the cache has a cluster with this name.
func (p *Publisher) trackCluster(name string, g cachedCluster) {
	p.clusters[name] = g
	if p.names[g.service] == nil {
		p.names[g.service] = map[string]struct{}{}
	}
	p.names[g.service][name] = struct{}{}
}

// untrackCluster reverses trackCluster.
func (p *Publisher) untrackCluster(name string) {
	g, ok := p.clusters[name]
	if !ok {
		return
	}
	delete(p.clusters, name)
	delete(p.names[g.service], name)
	if len(p.names[g.service]) == 0 {
		delete(p.names, g.service)
	}
}

func (p *Publisher) serviceCluster(c projection.Cluster) resource.ServiceCluster {
	out := resource.ServiceCluster{
		Name: c.Name, SNI: c.SNI, Protocol: c.Protocol, Identities: c.Identities,
		TrustDomain: cmp.Or(c.TrustDomain, p.cfg.TrustDomain), Imported: c.Imported, Host: c.Host,
		Service: c.ID.Service, Port: c.ID.Port,
	}
	if c.ByAddress {
		// Statistics use the service's name instead of the address.
		name := c.ID.Service.Name
		if !c.Imported {
			name += "." + c.ID.Service.Namespace
		}
		out.StatName = fmt.Sprintf("%s:%d", name, c.ID.Port)
	}
	if c.ID.Selector != "" {
		// All subsets of a port share one statistics name, because applications can generate any number of subsets.
		port, _, _ := strings.Cut(cmp.Or(out.StatName, c.Name), resource.SubsetMark)
		out.StatName = port + ":subset"
	}
	return out
}

// resolveName returns the engine's answer for the name of a cluster that Envoy needs, and records the use in the
// route table.
func (p *Publisher) resolveName(name string) projection.Answer {
	a := p.engine.Resolve(name)
	if a.Kind == projection.Real && !a.Cluster.ByAddress {
		p.routes.MarkCalled(a.Service)
	}
	if strings.Contains(name, resource.SubsetMark) && !inUse(a) && a.Service != (model.ServiceKey{}) {
		p.routes.IncludePods(a.Service)
	}
	return a
}
