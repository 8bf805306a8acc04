package kube

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	podClustersResource model.SharedResource = "pod-clusters"
	// podClustersDivisor gives the clusters of pods' ports a quarter as much memory as those of Services.
	podClustersDivisor = 4
)

// podClusters counts the clusters for the HTTP ports of pods, by the pods' namespace. They have their own memory, so a scraper that
// calls every pod costs no Service its cluster. None is ever refused: a namespace that has its share gets no further clusters,
// because its other ports are captured as raw TCP.
type podClusters struct {
	shares model.ShareMode
	// namespaces holds the namespace of each cluster.
	namespaces map[string]string
	usage      fairshare.Usage
	// full holds the namespaces that have at least share clusters while there is no room left.
	full  map[string]bool
	share int
}

// set records the namespace of a cluster. It is empty if the name no longer stands for a pod's cluster.
func (p *podClusters) set(cluster, namespace string) {
	if former, ok := p.namespaces[cluster]; ok {
		p.usage.Add(former, -1)
		delete(p.namespaces, cluster)
	}
	if namespace != "" {
		p.usage.Add(namespace, 1)
		p.namespaces[cluster] = namespace
	}
}

// divide decides which namespaces are full, given the bytes for all clusters, and returns those for which that has changed.
func (p *podClusters) divide(bytes int) (changed []string) {
	limit, former := bytes/resource.EstimateKubeCluster(1), p.full
	p.full = map[string]bool{}
	if p.usage.Total() >= limit {
		held := maps.Collect(p.usage.ListHolding(1))
		p.share = fairshare.FindLevel(slices.Collect(maps.Values(held)), limit-1) + 1
		for namespace := range p.usage.ListHolding(p.share) {
			p.full[namespace] = true
		}
	}
	for _, namespace := range slices.Concat(slices.Collect(maps.Keys(former)), slices.Collect(maps.Keys(p.full))) {
		if former[namespace] != p.full[namespace] {
			changed = append(changed, namespace)
		}
	}
	return changed
}

// lacksRoom reports whether an HTTP port of a pod in this namespace must be captured as raw TCP.
func (p *podClusters) lacksRoom(namespace string, at netip.AddrPort) bool {
	return p.shares.IsEnforced() && p.full[namespace] && p.namespaces[resource.KubeClusterName(port.ClassHTTP, at)] == ""
}

func (p *podClusters) listExcesses() (out []model.Excess) {
	effect, result := model.ShareWarned, "would be raw TCP if shares were enforced"
	if p.shares.IsEnforced() {
		effect, result = model.ShareDropped, "are raw TCP, without routes or request metrics"
	}
	for namespace := range p.full {
		message := fmt.Sprintf("this node has called %d HTTP ports of its pods, and its share is now %d, so calls to its other pod IPs %s",
			p.usage.Held(namespace), p.share, result)
		out = append(out, model.Excess{Namespace: namespace, Resource: podClustersResource, Effect: effect, Message: message}.WithFix("raise envoy.maxHeap"))
	}
	return out
}

// dividePodMemory redirects the ports of the namespaces that have become full, or have room again.
func (c *clusterTable) dividePodMemory() {
	for _, namespace := range c.pods.divide(c.chooseTotal() / podClustersDivisor) {
		for _, at := range c.engine.Pods.ListHTTPPodPorts(namespace) {
			c.redirected = append(c.redirected, resource.KubeClusterName(port.ClassHTTP, at))
		}
	}
}

// omitCrowdedPods removes the entries of the pods' HTTP ports that lack room, which leaves them to the entry for the whole pod.
func (c *clusterTable) omitCrowdedPods(entries map[netip.AddrPort]model.Destination) {
	if len(c.pods.full) == 0 {
		return
	}
	for at, destination := range entries {
		if destination == model.ToServiceHTTP && c.pods.lacksRoom(c.engine.FindPodNamespace(at.Addr()), at) {
			entries[at] = model.NotCaptured
		}
	}
}

// ListDepartures returns the addresses whose pods have left, and to which local pods may still have HTTP connections. The caller
// must close those, and then call EndDepartures. isUrgent is set if a client is known to use one of the addresses, or a new pod waits.
func (p *Publisher) ListDepartures() (addresses []netip.Addr, isUrgent bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.cache.Held() { // the local pods are not restored yet
		return nil, false
	}
	for _, d := range p.engine.Pods.ListDepartures() {
		if p.destinations.lacksDeparture(d) { // a client would reconnect to the listener for HTTP, and keep that connection
			continue
		}
		addresses = append(addresses, d.Address)
		isUrgent = isUrgent || d.IsReused || slices.ContainsFunc(d.Ports, func(number uint16) bool {
			return p.clusters.isNeeded(resource.KubeClusterName(port.ClassHTTP, netip.AddrPortFrom(d.Address, number)))
		})
	}
	return addresses, isUrgent
}

// lacksDeparture reports whether the kernel may still capture one of a departed pod's ports as HTTP.
func (d *destinationState) lacksDeparture(departure services.Departure) bool {
	return d.used && (!d.complete || slices.ContainsFunc(departure.Ports, func(number uint16) bool {
		at := netip.AddrPortFrom(departure.Address, number)
		_, isPending := d.pending[at]
		_, isBeingWritten := d.writing[at]
		return isPending || isBeingWritten
	}))
}

// EndDepartures lets the next pods at these addresses have HTTP ports.
func (p *Publisher) EndDepartures(addresses []netip.Addr) {
	p.update(func() {
		for _, ip := range addresses {
			p.engine.Pods.ForgetCalled(ip)
		}
	})
}
