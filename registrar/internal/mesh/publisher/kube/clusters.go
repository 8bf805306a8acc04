package kube

import (
	"log/slog"
	"maps"
	"net/netip"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/clusterbudget"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/replicas"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/slowstart"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// MaxTombstones limits the tombstones for deleted Service ports. Envoy stays subscribed to a name until it exits.
const MaxTombstones = 256

// clusterTable keeps the clusters and load assignments of Service ports in the cache while a client subscribes to
// them. It is guarded by Publisher.mu.
type clusterTable struct {
	engine      *services.Engine
	cache       *cache.Cache
	log         *slog.Logger
	node        string
	trustDomain string
	lacksIPv6   bool
	mode        model.PortMode
	slowStart   *slowstart.Schedule
	replicas    *replicas.Recent
	budget      *clusterbudget.Budget
	pods        podClusters
	// heapLimit is 0 if Envoy has none, or has not connected yet.
	heapLimit uint64
	// redirected are the clusters whose refusal has started or ended since the last takeRedirected.
	redirected []string
	// serving is set while requests are answered. It is unset while the engine lacks some of its inputs.
	serving bool
	// cached are the keys that were put into the cache.
	cached map[cache.Key]struct{}
	// tombstones are the names of the cached clusters that no Service has or that are refused, oldest first.
	tombstones []string
}

// publish renews the resources of changed Service ports if serve is set. When serve becomes set, it also answers the
// requests that had to wait.
func (c *clusterTable) publish(changed services.Changes, serve bool) {
	resumed := serve && !c.serving
	c.serving = serve
	var names []string
	switch {
	case resumed:
		names = c.listWantedNames()
	case !serve:
		return
	default:
		names = c.listChangedNames(changed.Ports)
		for _, at := range changed.PodPorts {
			names = append(names, slices.DeleteFunc(listClusterNames(at), func(name string) bool { return !c.isNeeded(name) })...)
		}
	}
	c.renew(names)
}

// listWantedNames returns the names of the clusters and load assignments for which isWanted is true.
func (c *clusterTable) listWantedNames() []string {
	names := slices.Concat(c.cache.Demanded(cache.OnDemandCluster), c.cache.Demanded(cache.Endpoints), c.listCachedNames())
	return slices.DeleteFunc(names, func(name string) bool { return !resource.IsKubeCluster(name) })
}

// listChangedNames returns the clusters of changed ports. If there are many, it omits those that are not needed. A Service can
// have thousands of ports that nobody calls, and every ADD would wait while renew checks them.
func (c *clusterTable) listChangedNames(changed []services.Port) (names []string) {
	for _, p := range changed {
		names = append(names, listClusterNames(p.At)...)
		for _, ipv6 := range []bool{false, true} {
			names = append(names, resource.KubeBackend{Service: p.Service, Port: p.At.Port(), IPv6: ipv6}.ClusterName())
		}
	}
	if len(changed) <= len(c.cached) {
		return names
	}
	needed := map[string]bool{}
	for _, name := range c.listWantedNames() {
		needed[cache.FindCluster(name)] = true
	}
	return slices.DeleteFunc(names, func(name string) bool { return !needed[name] })
}

// renewLater applies a change that only time causes, such as the next step of a slow start. While requests are not answered, it is
// left to publish.
func (c *clusterTable) renewLater(name string) {
	if c.serving {
		c.renew([]string{name})
	}
}

func (c *clusterTable) listCachedNames() (names []string) {
	for key := range c.cached {
		names = append(names, key.Name)
	}
	return names
}

// listClusterNames returns the names of a Service port's clusters. Both exist whatever the port's protocol, because
// open connections outlive a change of protocol, and an HTTP port also carries other bytes.
func listClusterNames(at netip.AddrPort) []string {
	return []string{resource.KubeClusterName(port.ClassHTTP, at), resource.KubeClusterName(port.ClassTCP, at)}
}

// listAssignmentKeys returns the keys of a cluster's load assignments, indexed by resource.Dialing.
func listAssignmentKeys(cluster string) (keys []cache.Key) {
	for _, name := range cache.AssignmentNames(cluster) {
		keys = append(keys, cache.Key{Kind: cache.Endpoints, Name: name})
	}
	return keys
}

// listCached returns the keys of a Service port's resources that are in the cache.
func (c *clusterTable) listCached(at netip.AddrPort) []cache.Key {
	var keys []cache.Key
	for _, name := range listClusterNames(at) {
		for _, key := range append(listAssignmentKeys(name), cache.Key{Kind: cache.OnDemandCluster, Name: name}) {
			if _, ok := c.cached[key]; ok {
				keys = append(keys, key)
			}
		}
	}
	return keys
}

// takeDemand handles the keys of Service ports, and returns the rest of the demand.
func (c *clusterTable) takeDemand(d cache.Demand) cache.Demand {
	var rest cache.Demand
	var wanted []string
	for _, key := range d.Dropped {
		if !isKubeKey(key) {
			rest.Dropped = append(rest.Dropped, key)
			continue
		}
		// A load assignment is cached with its cluster, even if no client has subscribed to it.
		unused := []cache.Key{key}
		if key.Kind == cache.OnDemandCluster {
			unused = append(unused, listAssignmentKeys(key.Name)...)
		}
		for _, evicted := range c.cache.Evict(unused...) {
			c.untrack(evicted)
		}
		if key.Kind == cache.OnDemandCluster && !c.isWanted(key) {
			c.removeClaim(key.Name)
		}
		if name := cache.FindCluster(key.Name); !c.isNeeded(name) {
			c.replicas.Forget(name)
			c.pods.set(name, "")
		}
	}
	if len(d.Dropped) > 0 {
		c.dividePodMemory()
	}
	for _, key := range d.Wanted {
		if isKubeKey(key) {
			wanted = append(wanted, key.Name)
		} else {
			rest.Wanted = append(rest.Wanted, key)
		}
	}
	if c.serving {
		c.renew(wanted)
	}
	return rest
}

func isKubeKey(key cache.Key) bool {
	return (key.Kind == cache.OnDemandCluster || key.Kind == cache.Endpoints) && resource.IsKubeCluster(key.Name)
}

// renew applies the current state of the clusters and load assignments that a client needs, as one batch.
func (c *clusterTable) renew(names []string) {
	// A client can subscribe at any time. Each cluster is therefore checked only once, or it could be sent without a claim on memory.
	// A later subscription is handled with the next demand.
	withCluster := map[string]bool{}
	note := func(name string) { withCluster[name] = c.isWanted(cache.Key{Kind: cache.OnDemandCluster, Name: name}) }
	for _, name := range names {
		note(cache.FindCluster(name))
	}
	for _, name := range c.claimMemory(withCluster) { // these have a claim
		note(name)
	}
	if len(withCluster) == 0 {
		return
	}
	b := batch.New(c.log)
	for _, name := range slices.Sorted(maps.Keys(withCluster)) {
		c.renewName(b, name, withCluster[name])
	}
	c.dividePodMemory()
	// Only the tombstones that remain are built. After a restart, Envoy requests every deleted port that it has ever called.
	for _, name := range c.tombstones {
		if withCluster[name] {
			c.set(b, cache.Key{Kind: cache.OnDemandCluster, Name: name}, resource.Tombstone(name))
		}
	}
	b.ApplyTo(c.cache)
}

func (c *clusterTable) renewName(b *batch.Batch, name string, withCluster bool) {
	cluster, assignments := cache.Key{Kind: cache.OnDemandCluster, Name: name}, listAssignmentKeys(name)
	if !c.isNeeded(name) {
		return
	}
	if c.budget.IsRefused(name) {
		c.remove(b, assignments...)
		c.refuseCluster(b, cluster)
		return
	}
	p, endpoints, ok := c.lookupPort(name)
	if !ok {
		p, endpoints, ok = c.lookupPod(name)
	}
	if p.Affinity != nil {
		p.Affinity.Replicas = c.replicas.Update(name, p.Affinity.Replicas)
	} else {
		c.replicas.Forget(name)
	}
	if !ok {
		if c.remove(b, assignments...); withCluster {
			c.addTombstone(b, name)
		}
		return
	}
	p.Endpoints = c.weighEndpoints(name, endpoints)
	c.setAssignments(b, p, assignments)
	if !withCluster {
		return
	}
	built, err := resource.KubeCluster(p)
	if err != nil {
		c.log.Error("cannot build a cluster; calls to it fail", "cluster", name, "error", err)
		c.addTombstone(b, name)
		return
	}
	c.untrack(cluster) // it may have been a tombstone
	c.set(b, cluster, built)
	b.HandOver = append(b.HandOver, name)
}

// setAssignments sets the load assignment of the current cluster, and the load assignments of the versions that Envoy is
// about to replace.
func (c *clusterTable) setAssignments(b *batch.Batch, p resource.KubePort, keys []cache.Key) {
	current := p.ChooseDialing()
	for i, key := range keys {
		_, cached := c.cached[key]
		switch dialing := resource.Dialing(i); {
		case dialing != current && (dialing == resource.DialPeer || current == resource.DialPeer):
			// It has lost its endpoints, and requests would fail until Envoy has replaced the cluster. After a restart of
			// the registrar it is not cached, and Envoy keeps the version that it has.
		case dialing == resource.DialMarked && current != dialing && (current != resource.Dial15009 || p.Affinity != nil) && cached:
			// An update could leave it without endpoints. A pod that has just left the mesh still accepts mutual TLS.
		case dialing == current || c.isWanted(key):
			c.set(b, key, resource.KubeEndpoints(p, dialing))
		}
	}
}

// isWanted reports whether a key must be kept up to date. A cached key without a subscriber counts, because a client
// can subscribe again before it is evicted. So does a removed key with a subscriber, which Envoy never requests again.
func (c *clusterTable) isWanted(key cache.Key) bool {
	_, cached := c.cached[key]
	return cached || c.cache.Subscribed(key)
}

// isNeeded reports whether a cluster or one of its load assignments is wanted.
func (c *clusterTable) isNeeded(name string) bool {
	return c.isWanted(cache.Key{Kind: cache.OnDemandCluster, Name: name}) || slices.ContainsFunc(listAssignmentKeys(name), c.isWanted)
}

// lookupPort returns the parameters of a cluster, and separately its endpoints.
func (c *clusterTable) lookupPort(name string) (resource.KubePort, []services.EndpointView, bool) {
	p := resource.KubePort{Node: c.node, TrustDomain: c.trustDomain, Mode: c.mode, LacksIPv6: c.lacksIPv6}
	var backends services.Backends
	class, at, ok := resource.ParseKubeCluster(name)
	if ok {
		p.Class = class
		backends, ok = c.engine.Backends(at)
	} else if b, isBackend := resource.ParseKubeBackend(name); isBackend {
		p.Class, p.Backend = port.ClassHTTP, &b
		backends, ok = c.engine.BackendsOf(b.Service, b.Port, b.IPv6)
	}
	p.At, p.Service, p.Protocol, p.Identities = backends.At, backends.Service, backends.Protocol, backends.Identities
	p.Balancing = backends.Balancing
	if a := backends.Affinity; a != nil {
		p.Affinity = &resource.KubeAffinity{Replicas: a.Replicas, Plaintext: a.IsPlaintext()}
	}
	if f := backends.Failover; f.IsActiveAt(backends.At.Addr()) {
		p.Peer = &resource.KubePeer{Name: f.Peer, TrustDomain: f.TrustDomain, Identities: f.Identities, SNI: f.Port.SNI, Ingress: f.Port.Endpoints, Frames: f.Port.Frames}
	}
	return p, backends.Endpoints, ok
}

// lookupPod is like lookupPort for a pod's address, and counts the cluster for the pod's namespace.
func (c *clusterTable) lookupPod(name string) (resource.KubePort, []services.EndpointView, bool) {
	class, at, _ := resource.ParseKubeCluster(name)
	b, isRouted, ok := c.engine.Pods.PodBackends(at)
	c.pods.set(name, b.Service.Namespace)
	return resource.KubePort{
		Node: c.node, TrustDomain: c.trustDomain, Mode: c.mode, LacksIPv6: c.lacksIPv6, Class: class, At: at,
		Service: b.Service, Protocol: b.Protocol, Identities: b.Identities, IsPod: true, IsRouted: isRouted,
	}, b.Endpoints, ok
}

// weighEndpoints returns a cluster's endpoints with their current weights.
func (c *clusterTable) weighEndpoints(name string, endpoints []services.EndpointView) []resource.KubeEndpoint {
	out, starts := make([]resource.KubeEndpoint, len(endpoints)), make([]model.SlowStart, len(endpoints))
	for i, ep := range endpoints {
		out[i], starts[i] = convertEndpoint(ep), ep.SlowStart
	}
	for i, factor := range c.slowStart.Weigh(name, starts) {
		out[i].Weight = factor
	}
	return out
}

func convertEndpoint(ep services.EndpointView) resource.KubeEndpoint {
	return resource.KubeEndpoint{
		Target: ep.Target, PodUID: ep.Pod.UID, PodName: ep.Pod.Name,
		Plaintext: ep.State == services.Plaintext, IsClosed: ep.State == services.PortClosed,
	}
}

// addTombstone lists a name for which renew builds a tombstone, so that calls fail immediately. If the cluster were removed, they
// would wait for a timeout. At the limit, it adds the removal of the oldest tombstone to the batch.
func (c *clusterTable) addTombstone(b *batch.Batch, name string) {
	if c.hasTombstone(name) {
		return
	}
	if c.tombstones = append(c.tombstones, name); len(c.tombstones) > MaxTombstones {
		c.remove(b, cache.Key{Kind: cache.OnDemandCluster, Name: c.tombstones[0]})
	}
}

func (c *clusterTable) hasTombstone(name string) bool { return slices.Contains(c.tombstones, name) }

func (c *clusterTable) set(b *batch.Batch, key cache.Key, msg proto.Message) {
	b.Put(key.Kind, key.Name, msg)
	c.cached[key] = struct{}{}
}

func (c *clusterTable) remove(b *batch.Batch, keys ...cache.Key) {
	b.Delete(keys...)
	for _, key := range keys {
		c.untrack(key)
	}
}

func (c *clusterTable) untrack(key cache.Key) {
	delete(c.cached, key)
	if key.Kind == cache.OnDemandCluster {
		c.tombstones = slices.DeleteFunc(c.tombstones, func(name string) bool { return name == key.Name })
	}
}
