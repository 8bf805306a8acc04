package publisher

import (
	"fmt"
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// setPodListener adds one of a pod's listeners to the batch.
func setPodListener(b *batch.Batch, pod model.Pod, l *listenerv3.Listener) {
	if l.GetTrafficDirection() == corev3.TrafficDirection_INBOUND && pod.Access.Unknown {
		// Without its filters, the listener would keep a starting Envoy from opening any other listener. After a
		// timeout it would open and fail calls that the previous Envoy can serve.
		b.Withhold = append(b.Withhold, l.GetName())
	}
	b.Put(cache.Listener, l.GetName(), l)
}

// setAccessFilters adds the pod's access filters to the batch and updates lp.filters. It includes the filters of
// draining chains, whose connections must follow the rule too.
func (p *Publisher) setAccessFilters(b *batch.Batch, lp *localPod, rp resource.Pod) {
	former, rule := lp.filters, lp.pod.Access.Rule
	lp.filters = nil
	if lp.pod.Access.Unknown || lp.failed != nil {
		b.Evict = append(b.Evict, former...)
		return
	}
	for _, f := range resource.AccessFilters(rp, rule) {
		b.Put(cache.Extension, f.GetName(), f)
		lp.filters = append(lp.filters, cache.Key{Kind: cache.Extension, Name: f.GetName()})
	}
	for _, key := range former {
		if !slices.Contains(lp.filters, key) {
			b.Evict = append(b.Evict, key)
		}
	}
	for _, name := range p.cache.Demanded(cache.Extension) {
		if id, _ := resource.ParseAccessFilter(name); id != rp.ID || lp.hasFilter(name) {
			continue
		}
		if f, ok := resource.AccessFilter(rp, rule, name); ok {
			b.Put(cache.Extension, name, f)
		}
	}
}

func (lp localPod) hasFilter(name string) bool {
	return slices.Contains(lp.filters, cache.Key{Kind: cache.Extension, Name: name})
}

// renewAccessFilters adds the requested filters of draining chains to the batch, and evicts the filters of chains that
// have drained. A filter of an unknown pod or rule gets no response, so an Envoy that has it keeps it.
func (p *Publisher) renewAccessFilters(b *batch.Batch, d cache.Demand) {
	for _, key := range d.Wanted {
		lp, ok := p.findFilterOwner(key)
		if !ok || lp.pod.Access.Unknown || lp.hasFilter(key.Name) {
			continue
		}
		if f, ok := resource.AccessFilter(p.resourcePod(lp.pod), lp.pod.Access.Rule, key.Name); ok {
			b.Put(cache.Extension, key.Name, f)
		}
		b.Evict = append(b.Evict, key) // if the client has unsubscribed meanwhile
	}
	for _, key := range d.Dropped {
		if lp, _ := p.findFilterOwner(key); key.Kind == cache.Extension && !lp.hasFilter(key.Name) {
			b.Evict = append(b.Evict, key)
		}
	}
}

// findFilterOwner returns the pod to which an access filter belongs.
func (p *Publisher) findFilterOwner(key cache.Key) (localPod, bool) {
	if id, ok := resource.ParseAccessFilter(key.Name); ok && key.Kind == cache.Extension {
		for k, lp := range p.pods {
			if k.String() == id {
				return lp, true
			}
		}
	}
	return localPod{}, false
}

// FindPod returns the pod whose network namespace Envoy opens at this path, as it was last passed to AddPod.
func (p *Publisher) FindPod(netns string) (model.Pod, bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	key, ok := p.podsByNetns[netns]
	return p.pods[key].pod, ok
}

// AccessProblem returns why Envoy does not enforce the pod's current access rule, and the fix. It returns "" if Envoy
// does, or is about to.
func (p *Publisher) AccessProblem(key model.AttachmentKey) string {
	lp, err := p.lookupPod(key)
	switch {
	case err != nil:
		return ""
	case lp.pod.Access.Unknown:
		return "the pod's access rule is not known yet, so a running Envoy keeps its last rule and a new Envoy accepts no calls to the pod: " +
			"correct the invalid rule that the pod's events name"
	}
	keys := lp.filters
	if slices.ContainsFunc(lp.pod.Access.Rule, restrictsIdentities) {
		keys = slices.Concat(keys, lp.listeners) // the previous version may have no filters
	}
	if r, ok := p.cache.FindRejection(keys...); ok {
		return fmt.Sprintf("Envoy keeps the pod's previous access rule because it rejected %s (%s): "+
			"run the Envoy version of this release, or simplify the rule", r.Key, r.Reason)
	}
	isOlder := func(node *corev3.Node) bool { return !resource.SupportsAccess(node) }
	if restrictsRawTCP(lp.pod) && slices.ContainsFunc(p.cache.AcceptingNodes(), isOlder) {
		return "Envoy was started by an older release, so it refuses every raw TCP connection to a port whose callers the pod's access rule lists: " +
			"replace the node's data plane pod"
	}
	return ""
}

func restrictsIdentities(e access.Entry) bool { return !e.Callers.AllowsEveryIdentity() }

// restrictsRawTCP reports whether the pod's rule applies to a chain for raw TCP.
func restrictsRawTCP(pod model.Pod) bool {
	rule := pod.Access.Rule
	if pod.Services.HasListeners() { // port 15009 has one for all ports
		return slices.ContainsFunc(rule, restrictsIdentities)
	}
	return slices.ContainsFunc(pod.Ports, func(pt port.Port) bool {
		return pt.Protocol.Class() == port.ClassTCP && restrictsIdentities(rule.Find(pt.Number))
	})
}
