package publisher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Exports receives the state of the exported services, to be announced to other meshes.
type Exports interface {
	// ExportsChanged receives the services whose exports, ports, default port or SPIFFE IDs changed, each as soon
	// as the ingress accepts connections to it. A service that is no longer known has no ports. If the ingress
	// takes longer than unreadyDelay, the service is also passed with the reason in Unready. Nothing is passed
	// before the registry has delivered everything, SetExports was called and responses to Envoy are released.
	ExportsChanged(changed []projection.Served)
}

const (
	// unreadyDelay is how long a service waits for the ingress before the reason is reported.
	unreadyDelay = 5 * time.Second
	// While a service waits, the interval between checks doubles from minIngressInterval to
	// maxIngressInterval. Envoy sends no event when its workers start.
	minIngressInterval = 2 * time.Millisecond
	maxIngressInterval = time.Second
)

// pendingOffer is a changed service that waits for the ingress.
type pendingOffer struct {
	// since is the time of the first failed check, and reported is the last reason that Exports received.
	since    time.Time
	reported string
}

// exportsDue reports whether there are changes to pass to Exports. At startup, responses to Envoy are held for a
// while, so it cannot have any new port yet.
func (p *Publisher) exportsDue() bool {
	t := p.exports
	return p.cfg.Exports != nil && t.set && p.complete && len(t.changed) > 0 && !p.cache.Held()
}

func (p *Publisher) wakeExports() {
	if p.exportsDue() {
		p.exports.kick.Send()
	}
}

// runExports passes changed services to Exports until ctx is canceled.
func (p *Publisher) runExports(ctx context.Context) {
	interval := minIngressInterval
	check := time.NewTimer(interval)
	defer check.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-p.exports.kick:
			interval = minIngressInterval
		case <-check.C:
			interval = min(2*interval, maxIngressInterval)
		}
		p.publishExports(ctx)
		check.Reset(interval)
	}
}

// publishExports passes the changed services whose ingress is ready to Exports, because a peer may call a
// port as soon as it learns of it. The other services stay pending and do not delay these.
func (p *Publisher) publishExports(ctx context.Context) {
	p.mu.Lock()
	due := p.exportsDue()
	p.mu.Unlock()
	if !due {
		return
	}
	var workers error
	if p.cfg.CheckWorkers != nil {
		workers = p.cfg.CheckWorkers(ctx)
	}
	if changed := p.takeOffers(workers); len(changed) > 0 {
		p.cfg.Exports.ExportsChanged(changed)
	}
}

// takeOffers returns the changed services to pass to Config.Exports now: those whose ingress is ready, and those that
// have waited for unreadyDelay and have a new reason to report. workers is the result of Config.CheckWorkers.
func (p *Publisher) takeOffers(workers error) []projection.Served {
	p.mu.Lock()
	defer p.mu.Unlock()
	t, now := p.exports, p.cfg.Now()
	var out []projection.Served
	for _, key := range slices.SortedFunc(maps.Keys(t.changed), model.ServiceKey.Compare) {
		if p.pending[key] != nil {
			continue // the engine is ahead of the cache until the catalog is saved
		}
		s, offer := t.lookupServed(key), t.changed[key]
		for _, e := range t.byService[key] {
			if slices.ContainsFunc(p.exports.peers, e.IsTo) {
				s.Exports = append(s.Exports, e)
			}
		}
		err := p.checkIngress(key, workers)
		switch {
		case err == nil:
			delete(t.changed, key)
			out = append(out, s)
		case offer.since.IsZero():
			t.changed[key] = pendingOffer{since: now}
		case now.Sub(offer.since) >= unreadyDelay && offer.reported != err.Error():
			s.Unready = err.Error()
			t.changed[key] = pendingOffer{since: offer.since, reported: s.Unready}
			out = append(out, s)
		}
	}
	return out
}

// checkIngress returns why a connection to an exported port of the service could fail in this node's Envoy.
// Envoy acknowledges a listener while it is still warming, so everything that it warms for is checked too.
// Envoy queues a warmed listener for its workers before it acknowledges the last of these resources.
func (p *Publisher) checkIngress(key model.ServiceKey, workers error) error {
	names := p.exports.names[key]
	switch {
	case len(names) == 0:
		return nil
	case !p.connected:
		return errors.New(p.missingLocked())
	}
	var path ingressPath
	for _, name := range names {
		e := p.exports.ports[name]
		if len(e.cleartext) > 0 && !p.exports.certified {
			return fmt.Errorf("the ingress has no certificate for %s", p.cfg.IngressIdentity.SPIFFE())
		}
		path.addListeners(e, p.cfg.IngressIdentity)
		// Envoy requests a cluster with the first connection, which waits for it. A cluster that Envoy
		// already has may be a tombstone, or lack an identity.
		if cluster := (cache.Key{Kind: cache.OnDemandCluster, Name: name}); p.cache.Subscribed(cluster) {
			path.inAny = append(path.inAny, cluster, cache.Key{Kind: cache.Endpoints, Name: name})
		}
	}
	for _, lp := range p.pods.byKey {
		// The ingress connects only to healthy pods, so a broken pod must not block the service.
		if slices.ContainsFunc(lp.exports, func(e resource.Export) bool { return e.Healthy && cmp.Or(e.Kube.Service, lp.pod.Service) == key }) {
			path.addPod(lp)
		}
	}
	if err := p.cache.Check(path.inAll, true); err != nil {
		return err
	}
	for _, key := range path.inAny {
		if !p.cache.Subscribed(key) {
			return fmt.Errorf("envoy has not requested %s", key)
		}
	}
	if err := p.cache.Check(slices.Concat(path.inAny, path.inSubscribers), false); err != nil {
		return err
	}
	return workers
}

// ingressPath lists the resources that a connection from another mesh passes through on this node.
type ingressPath struct {
	// inAll must be acknowledged by every Envoy that accepts connections. inAny must be requested by at
	// least one, because a draining Envoy never requests them, and acknowledged by each that did.
	inAll, inAny []cache.Key
	// inSubscribers must be acknowledged by each Envoy that has requested them.
	inSubscribers []cache.Key
}

// addListeners adds the ingress listeners of an exported port, with their routes and certificate.
func (r *ingressPath) addListeners(e exportedPort, ingress model.Identity) {
	if len(e.cleartext) == 0 {
		r.inAll = append(r.inAll, cache.Key{Kind: cache.Listener, Name: resource.IngressName})
	}
	for _, to := range e.cleartext {
		r.inAll = append(r.inAll,
			cache.Key{Kind: cache.Listener, Name: resource.CleartextListener(to.Cleartext.IngressPort(e.port.Protocol))},
			cache.Key{Kind: cache.Secret, Name: resource.OutboundSecret(ingress)})
		if e.port.Protocol.Class() == port.ClassHTTP {
			r.inAny = append(r.inAny, cache.Key{Kind: cache.Route, Name: resource.CleartextRoutesName(to.Peer)})
		}
	}
}

// addPod adds a local pod's inbound listener, its access filters and the peers' roots. Until Envoy has these roots, it serves the
// previous version of the listener, which has no filter chain for the export.
func (r *ingressPath) addPod(lp localPod) {
	r.inAll = append(r.inAll, cache.Key{Kind: cache.Listener, Name: resource.InboundListener(lp.pod.Key.String())})
	r.inSubscribers = append(r.inSubscribers, lp.filters...)
	for _, trustDomain := range lp.peers {
		r.inAll = append(r.inAll, cache.Key{Kind: cache.Secret, Name: resource.BundleSecret(trustDomain)})
	}
}
