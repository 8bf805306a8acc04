package publisher

import (
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/routetable"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// clusterTable keeps the clusters and load assignments of mesh hostnames in the cache while a client needs them.
// Guarded by Publisher.mu.
type clusterTable struct {
	engine      *projection.Engine
	cache       *cache.Cache
	log         *slog.Logger
	node        string
	trustDomain string
	assignments *assignments
	// exports builds the clusters of the ingress, and routes is told which services are called.
	exports *exportTable
	routes  *routetable.Hostnames
	// pending holds the services for which the engine is ahead of the cache.
	pending pendingChanges
	// backends holds the names of the backends that routes use.
	backends map[string]bool

	// byName holds the service clusters in the cache, and names holds their names by service.
	byName map[string]cachedCluster
	names  map[model.ServiceKey]map[string]struct{}
}

// cachedCluster is one service cluster in the cache.
type cachedCluster struct {
	service model.ServiceKey
	port    uint16
	// kind says whether Envoy receives the cluster through the wildcard subscription or on demand. The cluster is never
	// moved from one subscription to the other, because Envoy drops a cluster as soon as either subscription removes
	// it. Endpoints means that a client has requested only the load assignment, not the cluster.
	kind cache.Kind
	// both is set if the kind is WildcardCluster and the cluster is also cached for on-demand requests.
	both bool
	// tombstone is set if no service owns the name.
	tombstone bool
	// inUse is set if every Envoy on the node needs the cluster; see the inUse function.
	inUse bool
}

// setSubscribed adds the clusters of a service's new shape that a client already subscribes to.
func (t *clusterTable) setSubscribed(b *batch.Batch, shape projection.View) {
	for _, c := range shape.Clusters {
		g, cached := t.byName[c.Name]
		// A name that Envoy requested before it existed, or that was removed, is
		// still subscribed: Envoy will not request it again.
		switch {
		case cached && g.tombstone:
			// Replace the tombstone in the same subscription. On-demand tombstones are removed when Envoy disconnects,
			// but wildcard tombstones are not.
			t.setCluster(b, c.Name, g.kind)
		case cached && g.kind != cache.Endpoints:
		case t.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: c.Name}):
			t.setCluster(b, c.Name, cache.OnDemandCluster)
		case !cached && t.cache.Subscribed(cache.Key{Kind: cache.Endpoints, Name: c.Name}):
			t.setEndpointsByName(b, c.Name)
		}
	}
}

// renewService rebuilds the cached clusters of one service: all of them after a
// change of shape or clusters, else only the load assignments of the changed ports.
func (t *clusterTable) renewService(b *batch.Batch, key model.ServiceKey, pc *pendingChange) {
	all := pc.shape || pc.clusters || pc.gone
	for _, name := range slices.Sorted(maps.Keys(t.names[key])) {
		g := t.byName[name]
		_, changed := pc.ports[g.port]
		switch {
		case all:
			t.setCluster(b, name, g.kind)
		case changed && !g.tombstone:
			t.renewEndpoints(b, name, g)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(pc.resolvable)) {
		switch g, cached := t.byName[name]; {
		case cached && g.service != key:
			t.setCluster(b, name, g.kind)
		case (!cached || g.kind == cache.Endpoints) && t.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: name}):
			t.setCluster(b, name, cache.OnDemandCluster) // a refused subset
		}
	}
}

// isUnusedBackend reports whether a name is a backend that needs no cluster. Envoy never unsubscribes, so each deleted backend and
// each former subset would keep one. A backend with pods keeps it, because retries and the routes of an earlier registrar may need it.
func (t *clusterTable) isUnusedBackend(name string, c projection.Cluster) bool {
	return projection.IsBackend(name) && !t.backends[name] && len(c.Endpoints) == 0
}

// renewBackends removes the clusters of unused backends, and restores those that a route uses again. Envoy does not request a
// removed cluster again.
func (t *clusterTable) renewBackends() {
	former := t.backends
	t.backends = t.routes.ListBackends()
	b := batch.New(t.log)
	for _, name := range slices.Sorted(maps.Keys(former)) {
		if t.backends[name] || t.byName[name].kind != cache.OnDemandCluster {
			continue
		}
		if c, _ := t.engine.Cluster(name); t.isUnusedBackend(name, c) {
			t.setCluster(b, name, cache.OnDemandCluster)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(t.backends)) {
		if t.byName[name].kind != cache.OnDemandCluster && t.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: name}) {
			t.setCluster(b, name, cache.OnDemandCluster)
		}
	}
	b.ApplyTo(t.cache)
}

// renewAllEndpoints adds all cached load assignments to the batch, after a change of the node's locality or of its pods' IP families.
func (t *clusterTable) renewAllEndpoints(b *batch.Batch) {
	for _, name := range slices.Sorted(maps.Keys(t.byName)) {
		g := t.byName[name]
		if g.tombstone || t.pending[g.service] != nil {
			continue // the pending change, which waits for the disk, renews all of them
		}
		t.renewEndpoints(b, name, g)
	}
}

// renewWeights takes the next step of a slow start in a load assignment, if that is still in use.
func (t *clusterTable) renewWeights(name string) {
	b := batch.New(t.log)
	if _, isExported := t.exports.ports[name]; isExported {
		t.exports.renewEndpoints(b, name)
	} else if g, cached := t.byName[name]; cached && !g.tombstone && t.pending[g.service] == nil { // a pending change renews it
		t.renewEndpoints(b, name, g)
	}
	b.ApplyTo(t.cache)
}

// renewEndpoints adds the load assignment of a cached cluster to the batch.
func (t *clusterTable) renewEndpoints(b *batch.Batch, name string, g cachedCluster) {
	if c, ok := t.engine.Cluster(name); ok && (c.ID.Selector == "" || g.inUse == (len(c.Endpoints) > 0)) {
		t.assignments.set(b, c)
		return
	}
	// The name is an alias that the projection has dropped but Envoy still has, or a subset that gained its first
	// pod or lost its last pod.
	t.setCluster(b, name, g.kind)
}

// setCluster adds the current state of a cluster name to the batch: the cluster with its load assignment, a
// tombstone, or its removal. For kind Endpoints it adds the load assignment alone, for clients that do not read
// clusters.
func (t *clusterTable) setCluster(b *batch.Batch, name string, kind cache.Kind) {
	if resource.IsExport(name) {
		t.exports.setCluster(b, name)
		return
	}
	if kind == cache.Endpoints {
		t.setEndpointsByName(b, name)
		return
	}
	a := t.resolveName(name)
	// At startup, the registrar sends upstreams to all Envoys before it knows which of them an Envoy has already
	// requested on demand. Such a cluster is then served with the same content through both the wildcard and the
	// on-demand subscription, because removing it from either would remove it from Envoy.
	old, cached := t.byName[name]
	both := old.both || cached && old.kind == cache.WildcardCluster && kind == cache.OnDemandCluster
	kinds := []cache.Kind{kind}
	if both {
		kind, kinds = cache.WildcardCluster, []cache.Kind{cache.WildcardCluster, cache.OnDemandCluster}
	}
	if a.Alias && kind == cache.WildcardCluster && !both {
		// The cluster was an upstream before its service was removed. The name is now
		// only another spelling of the default port, and no client has requested it.
		t.engine.Forget(name)
		a = projection.Answer{Kind: projection.Refused}
	}
	t.untrack(name)
	// Some clients still have the cluster because the change is delayed or rejected, and others read only its
	// endpoints. They must not keep endpoints for a name that no service owns.
	endpoints := cache.Key{Kind: cache.Endpoints, Name: name}
	var msg proto.Message
	switch a.Kind {
	case projection.Real:
		cluster, err := resource.Cluster(t.serviceCluster(a.Cluster))
		if err != nil {
			t.log.Error("cannot build a cluster; calls to it fail", "cluster", name, "error", err)
			break
		}
		msg = cluster
		t.assignments.set(b, a.Cluster)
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
		t.track(name, cachedCluster{
			service: a.Service, port: a.Cluster.ID.Port, kind: kind, both: both, tombstone: a.Kind == projection.Tombstone, inUse: inUse(a),
		})
	}
}

// resolveName returns the engine's answer for the name of a cluster that Envoy needs, and records the use in the
// route table.
func (t *clusterTable) resolveName(name string) projection.Answer {
	a := t.engine.Resolve(name)
	if t.isUnusedBackend(name, a.Cluster) {
		t.engine.Forget(name)
		return projection.Answer{Kind: projection.Refused}
	}
	if a.Kind == projection.Real && !a.Cluster.ByAddress {
		t.routes.MarkCalled(a.Service)
	}
	if strings.Contains(name, resource.SubsetMark) && !inUse(a) && !a.Cluster.Backend && a.Service != (model.ServiceKey{}) {
		t.routes.IncludePods(a.Service)
	}
	return a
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

func (t *clusterTable) setEndpointsByName(b *batch.Batch, name string) {
	if _, ok := t.exports.ports[name]; ok {
		t.exports.setEndpoints(b, name)
		return
	}
	g, cached := t.byName[name]
	switch {
	case !cached || g.kind == cache.Endpoints:
		t.untrack(name)
	case t.pending[g.service] != nil:
		return // they are sent with the pending change, which may move the cluster to another port
	}
	c, ok := t.engine.Cluster(name)
	if !ok {
		b.Delete(cache.Key{Kind: cache.Endpoints, Name: name}) // the cache answers with an empty assignment
		return
	}
	t.assignments.set(b, c)
	if _, ok := t.byName[name]; !ok {
		t.track(name, cachedCluster{service: c.ID.Service, port: c.ID.Port, kind: cache.Endpoints})
	}
}

// setUpstreams adds the clusters of the pod's declared upstreams that
// exist to the batch.
func (t *clusterTable) setUpstreams(b *batch.Batch, pod model.Pod) {
	if pod.Unnamed {
		return
	}
	for _, ref := range pod.Upstreams {
		for _, name := range t.engine.UpstreamClusters(ref, pod.Service.Namespace) {
			g, cached := t.byName[name]
			if (!cached || g.kind == cache.Endpoints) && !t.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: name}) {
				t.setCluster(b, name, cache.WildcardCluster)
			}
		}
	}
}

// evictUnsubscribed removes cached resources that no longer have a subscriber.
func (t *clusterTable) evictUnsubscribed(dropped []cache.Key) {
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
	left := batch.New(t.log)
	for _, key := range t.cache.Evict(made...) {
		switch g, ok := t.byName[key.Name]; {
		case ok && g.both && key.Kind == cache.OnDemandCluster:
			g.both = false
			t.byName[key.Name] = g
		case ok && g.kind == key.Kind:
			t.untrack(key.Name)
		}
		// Other clients may still subscribe to its endpoints, and an Envoy that has lost only its on-demand stream
		// still uses the cluster.
		if endpoints := (cache.Key{Kind: cache.Endpoints, Name: key.Name}); key != endpoints && t.cache.Subscribed(endpoints) {
			t.setEndpointsByName(left, key.Name)
		}
		// Envoy drops the endpoints of a removed cluster but stays subscribed to the cluster itself, which
		// must be sent again when its pods return.
		if _, cached := t.byName[key.Name]; !cached && !t.cache.Subscribed(cache.Key{Kind: cache.OnDemandCluster, Name: key.Name}) {
			t.engine.Forget(key.Name)
		}
	}
	left.ApplyTo(t.cache)
}

// listEndpointKeys returns the keys of a service's cached load assignments.
func (t *clusterTable) listEndpointKeys(service model.ServiceKey) []cache.Key {
	var keys []cache.Key
	for name := range t.names[service] {
		if !t.byName[name].tombstone {
			keys = append(keys, cache.Key{Kind: cache.Endpoints, Name: name})
		}
	}
	return keys
}

// track records that the cache has a cluster with this name.
func (t *clusterTable) track(name string, g cachedCluster) {
	t.byName[name] = g
	if t.names[g.service] == nil {
		t.names[g.service] = map[string]struct{}{}
	}
	t.names[g.service][name] = struct{}{}
}

// untrack reverses track.
func (t *clusterTable) untrack(name string) {
	g, ok := t.byName[name]
	if !ok {
		return
	}
	delete(t.byName, name)
	delete(t.names[g.service], name)
	if len(t.names[g.service]) == 0 {
		delete(t.names, g.service)
	}
}

func (t *clusterTable) serviceCluster(c projection.Cluster) resource.ServiceCluster {
	out := resource.ServiceCluster{
		Name: c.Name, SNI: c.SNI, Protocol: c.Protocol, Identities: c.Identities,
		TrustDomain: cmp.Or(c.TrustDomain, t.trustDomain), Imported: c.Imported, Frames: c.OffersFrames(), Host: c.Host, Backend: c.Backend,
		Service: c.ID.Service, Port: c.ID.Port, Balancing: c.Balancing, Node: t.node,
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
		whole, _, _ := strings.Cut(cmp.Or(out.StatName, c.Name), resource.SubsetMark)
		out.StatName = whole + ":subset"
	}
	return out
}
