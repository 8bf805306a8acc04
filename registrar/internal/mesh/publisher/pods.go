package publisher

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"strings"
	"time"

	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// localPod is one pod and the cache keys of its resources.
type localPod struct {
	pod       model.Pod
	listeners []cache.Key
	clusters  []cache.Key
	// filters are the access filters of the listeners' chains. There are none while the rule is unknown.
	filters []cache.Key
	// shared are clusters that the pod needs but does not own.
	shared []cache.Key
	// exports are the ports that peers may call, and peers the trust domains that the inbound
	// listener admits besides the pod's own.
	exports []resource.Export
	peers   []string
	// failed is the error if the listeners could not be built.
	failed error
}

// AddPod builds the pod's app clusters, listeners and access filters, and replaces any that it had before. The secrets
// of its identity must have been set before.
func (p *Publisher) AddPod(pod model.Pod) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if pod.Services.HasListeners() && p.serviceClusters == nil {
		p.shareServiceClusters()
	}
	p.kube.SetPod(pod.Key, pod.Services.HasListeners()) // its route table must follow the shared clusters
	lp, rp := localPod{pod: pod}, p.resourcePod(pod)
	clusters, b := batch.New(p.log), batch.New(p.log)
	err := p.buildClusters(clusters, &lp, rp)
	if err == nil {
		// Envoy needs the clusters first, and applies them while the listeners are built. The goroutine that
		// sends them is queued behind this one, and another thread often takes a millisecond to wake up for it.
		clusters.ApplyTo(p.cache)
		runtime.Gosched()
		err = p.buildListeners(b, &lp, rp)
	}
	// If the pod was added before with other ports, remove the resources that it no longer needs.
	old := p.pods[pod.Key]
	former := slices.Concat(old.listeners, old.clusters, lp.clusters)
	if err != nil {
		p.log.Error("listeners of a pod cannot be built", "attachment", pod.Key.String(), "error", err)
		b, lp = batch.New(p.log), localPod{pod: pod, failed: err}
	}
	for _, k := range former {
		if !slices.Contains(lp.clusters, k) && !slices.Contains(lp.listeners, k) {
			b.Delete(k)
		}
	}
	lp.filters = old.filters
	p.setAccessFilters(b, &lp, rp)
	p.pods[pod.Key] = lp
	delete(p.podsByNetns, old.pod.Netns)
	p.podsByNetns[pod.Netns] = pod.Key
	p.clusters.setUpstreams(b, pod)
	b.ApplyTo(p.cache)
	p.routes.Update(false) // upstreams count as called
}

// buildClusters adds the clusters of the pod's ports to the batch.
func (p *Publisher) buildClusters(b *batch.Batch, lp *localPod, rp resource.Pod) error {
	for _, pt := range rp.Ports {
		c, err := resource.AppCluster(rp, pt)
		if err != nil {
			return err
		}
		b.Put(cache.WildcardCluster, c.GetName(), c)
		lp.clusters = append(lp.clusters, cache.Key{Kind: cache.WildcardCluster, Name: c.GetName()})
	}
	return nil
}

// shareServiceClusters adds the clusters that all listeners for Services use. They are never removed,
// because draining listeners may still use them.
func (p *Publisher) shareServiceClusters() {
	b := batch.New(p.log)
	for _, c := range resource.SharedServiceClusters(p.cfg.TrustDomain) {
		b.Put(cache.WildcardCluster, c.GetName(), c)
		p.serviceClusters = append(p.serviceClusters, cache.Key{Kind: cache.WildcardCluster, Name: c.GetName()})
	}
	b.ApplyTo(p.cache)
}

// buildListeners adds the pod's listeners to the batch.
func (p *Publisher) buildListeners(b *batch.Batch, lp *localPod, rp resource.Pod) error {
	if len(rp.Ports) > 0 {
		if err := p.setInbound(b, lp, rp); err != nil {
			return err
		}
		lp.listeners = append(lp.listeners, cache.Key{Kind: cache.Listener, Name: resource.InboundListener(rp.ID)})
	}
	var listeners []*listenerv3.Listener
	if !lp.pod.Unnamed {
		http, err := resource.OutboundHTTP(rp)
		if err != nil {
			return err
		}
		tcp, err := resource.OutboundTCP(rp)
		if err != nil {
			return err
		}
		listeners = append(listeners, http, tcp)
	}
	if lp.pod.Services.HasListeners() {
		forServices, err := resource.ServiceListeners(rp)
		if err != nil {
			return err
		}
		listeners = append(listeners, forServices...)
		lp.shared = p.serviceClusters
	}
	for _, l := range listeners {
		setPodListener(b, lp.pod, l)
		lp.listeners = append(lp.listeners, cache.Key{Kind: cache.Listener, Name: l.GetName()})
	}
	return nil
}

// setInbound adds the pod's inbound listener to the batch.
func (p *Publisher) setInbound(b *batch.Batch, lp *localPod, rp resource.Pod) error {
	l, err := resource.Inbound(rp)
	if err != nil {
		return err
	}
	setPodListener(b, lp.pod, l)
	lp.exports, lp.peers = rp.Exports, rp.PeerDomains()
	return nil
}

// resourcePod returns the parameters of the pod's resources. A port with a protocol
// that this version does not know is not routable and gets no filter chain.
func (p *Publisher) resourcePod(pod model.Pod) resource.Pod {
	long := authority.Authority{Service: pod.Service.Name, Namespace: pod.Service.Namespace}
	names := []string{long.HostPort(p.cfg.Domain)}
	if slices.Contains(p.cfg.FlatNamespaces, pod.Service.Namespace) {
		flat := authority.Authority{Service: pod.Service.Name}
		names = append(names, flat.HostPort(p.cfg.Domain))
	}
	if pod.Hostname != "" {
		names = append(names, pod.Hostname+"."+names[0])
	}
	rp := resource.Pod{
		ID: pod.Key.String(), Name: pod.Namespace + "/" + pod.Name, Netns: pod.Netns, Identity: pod.Identity, Service: pod.Service, OwnNames: names,
		Domain: p.cfg.Domain, Default: pod.Default, IPv6: pod.IPv6(), VIPRanges: p.cfg.VIPRanges, ByDestination: pod.ByDestination,
		Addresses: pod.Own(), Exports: p.exports.podExports(pod), MaxConnections: pod.MaxConnections,
		UID: pod.RecordUID(), ServicesName: pod.Services.Name,
	}
	if pod.Unnamed {
		rp.OwnNames = nil
	}
	for _, pt := range pod.Ports {
		if pod.Services.PortsListed && pt.Protocol.Class() == port.ClassHTTP {
			rp.ListedHTTP = append(rp.ListedHTTP, pt.Number)
		}
		if pt.Protocol.Class() != port.ClassNone {
			rp.Ports = append(rp.Ports, pt)
		}
		if pod.Hops[pt.Number] == model.HopLoopback {
			rp.Loopback = append(rp.Loopback, pt.Number)
		}
	}
	return rp
}

// RemovePod removes the pod's listeners, and its clusters once Envoy no longer
// has the listeners; the cache keeps that order. Its access filters stay until its chains have drained.
func (p *Publisher) RemovePod(key model.AttachmentKey) {
	p.mu.Lock()
	defer p.mu.Unlock()
	lp, ok := p.pods[key]
	if !ok {
		return
	}
	delete(p.pods, key)
	delete(p.podsByNetns, lp.pod.Netns)
	p.kube.SetPod(key, false)
	b := batch.New(p.log)
	b.Delete(lp.listeners...)
	b.Delete(lp.clusters...)
	b.Evict = lp.filters
	b.ApplyTo(p.cache)
}

func (p *Publisher) lookupPod(key model.AttachmentKey) (localPod, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	lp, ok := p.pods[key]
	if !ok {
		return localPod{}, fmt.Errorf("attachment %s was removed meanwhile", key)
	}
	return lp, nil
}

// AwaitListeners waits until Envoy acknowledged the pod's listeners, clusters and access filters.
func (p *Publisher) AwaitListeners(ctx context.Context, key model.AttachmentKey) error {
	lp, err := p.lookupPod(key)
	if err != nil {
		return err
	}
	if lp.failed != nil {
		return lp.failed
	}
	// Envoy subscribes to a listener's filters before it acknowledges the listener.
	keys := slices.Concat(lp.listeners, lp.clusters, lp.shared, lp.filters)
	return p.awaitAcknowledged(ctx, keys, currentSubscribers)
}

// AwaitServices waits until the kernel's destination map is complete. Call it after AddPod. The error says what is
// missing.
func (p *Publisher) AwaitServices(ctx context.Context) error { return p.kube.AwaitDestinations(ctx) }

// AwaitSecrets waits until Envoy acknowledged the certificate and the trust bundle for the
// pod's outbound connections, and the certificate of its inbound listener if it has one, with
// the roots of the peers that may call the pod.
func (p *Publisher) AwaitSecrets(ctx context.Context, key model.AttachmentKey) error {
	lp, err := p.lookupPod(key)
	if err != nil {
		return err
	}
	names := []string{resource.OutboundSecret(lp.pod.Identity), resource.BundleSecret(p.cfg.TrustDomain)}
	if len(lp.clusters) > 0 || lp.pod.Services.HasListeners() {
		names = append(names, resource.InboundSecret(lp.pod.Identity))
	}
	for _, trustDomain := range lp.peers {
		names = append(names, resource.BundleSecret(trustDomain))
	}
	keys := make([]cache.Key, 0, len(names))
	for _, name := range names {
		keys = append(keys, cache.Key{Kind: cache.Secret, Name: name})
	}
	return p.awaitAcknowledged(ctx, keys, allEnvoys)
}

// awaitMode determines which streams must acknowledge a key.
type awaitMode bool

const (
	// currentSubscribers waits for the streams that subscribe to the key now.
	currentSubscribers awaitMode = false
	// allEnvoys waits for the streams of every Envoy, including those that have not subscribed yet.
	allEnvoys awaitMode = true
)

// identifyPollInterval is how often to check whether an unresponsive Envoy has responded or disconnected.
const identifyPollInterval = 10 * time.Millisecond

// awaitAcknowledged waits until keys are acknowledged. The error lists the outstanding keys or contains Envoy's
// reason for a rejection.
func (p *Publisher) awaitAcknowledged(ctx context.Context, keys []cache.Key, mode awaitMode) error {
	for {
		r, err := p.awaitOnce(ctx, keys, mode)
		switch {
		case err != nil:
			return err
		case len(r.Rejections) > 0:
			return fmt.Errorf("envoy rejected %s: %s", r.Rejections[0].Key, r.Rejections[0].Reason)
		case !r.Disconnected:
			return nil
		case p.Missing() != "":
			return fmt.Errorf("no Envoy is connected to %s any more", p.cfg.XDSSocket)
		}
		select {
		case <-time.After(identifyPollInterval):
		case <-ctx.Done():
			return fmt.Errorf("the Envoy that is connected to %s is not responding: check its log, or restart it (%w)", p.cfg.XDSSocket, ctx.Err())
		}
	}
}

func (p *Publisher) awaitOnce(ctx context.Context, keys []cache.Key, mode awaitMode) (cache.Result, error) {
	await := p.cache.Await
	if mode == allEnvoys {
		await = p.cache.AwaitSubscribed
	}
	done := make(chan cache.Result, 1)
	cancel := await(keys, func(r cache.Result) { done <- r })
	defer cancel()
	select {
	case r := <-done:
		return r, nil
	case <-ctx.Done():
		var missing []string
		for _, o := range p.cache.Outstanding(keys, mode == allEnvoys) {
			missing = append(missing, o.String())
		}
		return cache.Result{}, fmt.Errorf("no acknowledgement in time: check Envoy's log, or restart it: %s (%w)", strings.Join(missing, "; "), ctx.Err())
	}
}

// AwaitWithdrawn waits until this node's Envoy has removed the endpoint: it has
// acknowledged the load assignments of the service without it.
func (p *Publisher) AwaitWithdrawn(ctx context.Context, service model.ServiceKey, uid string) error {
	gone := make(chan struct{})
	p.mu.Lock()
	switch pc := p.pending[service]; {
	case p.engine.Has(uid):
		p.withdrawn[uid] = append(p.withdrawn[uid], withdrawal{service: service, gone: gone})
	case pc != nil:
		pc.waiters = append(pc.waiters, gone)
	default:
		close(gone)
	}
	p.mu.Unlock()
	select {
	case <-gone:
	case <-ctx.Done():
		return fmt.Errorf("withdrawal of %s has not come back from the registry: %w", uid, ctx.Err())
	}
	p.mu.Lock()
	keys := p.clusters.listEndpointKeys(service)
	for _, name := range p.exports.names[service] {
		keys = append(keys, cache.Key{Kind: cache.Endpoints, Name: name})
	}
	p.mu.Unlock()
	if len(keys) == 0 {
		return nil
	}
	return p.awaitAcknowledged(ctx, keys, currentSubscribers)
}

// renewExportChains adds the inbound listeners of a service's local pods to the batch if their exports or the
// health of an exported port changed.
func (p *Publisher) renewExportChains(b *batch.Batch, key model.ServiceKey) {
	for id, lp := range p.pods {
		if lp.pod.Service != key || lp.failed != nil || slices.Equal(lp.exports, p.exports.podExports(lp.pod)) {
			continue
		}
		rp := p.resourcePod(lp.pod)
		if err := p.setInbound(b, &lp, rp); err != nil {
			p.log.Error("listener of a pod cannot be built; Envoy keeps the last good one", "attachment", id.String(), "error", err)
			continue
		}
		p.setAccessFilters(b, &lp, rp)
		p.pods[id] = lp
	}
}
