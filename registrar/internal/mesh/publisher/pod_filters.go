package publisher

import (
	"slices"

	corev3 "github.com/envoyproxy/go-control-plane/envoy/config/core/v3"
	listenerv3 "github.com/envoyproxy/go-control-plane/envoy/config/listener/v3"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/rulebudget"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// setPodListener adds one of a pod's listeners to the batch.
func setPodListener(b *batch.Batch, pod model.Pod, rp resource.Pod, l *listenerv3.Listener) {
	if l.GetTrafficDirection() == corev3.TrafficDirection_INBOUND && pod.Access.Unknown {
		// Without its filters, the listener would keep a starting Envoy from opening any other listener. After a
		// timeout it would open and fail calls that the previous Envoy can serve.
		b.Withhold = append(b.Withhold, l.GetName())
	}
	b.PutListener(l, rp.DescribeInputs(l.GetName()))
}

// setAccessFilters is like putAccessFilters, for a pod whose rule or chains may have changed. It also adds
// the filters of the pods that lose or regain their room in the budget.
func (t *podTable) setAccessFilters(b *batch.Batch, lp *localPod, rp resource.Pod) {
	var claims []rulebudget.Claim
	if lp.hasKnownFilters() {
		claims = rulebudget.EstimateClaims(lp.pod, rp.Exports)
	}
	t.rebuildAccessFilters(b, t.rules.Set(lp.pod.Key, claims...))
	t.putAccessFilters(b, lp, rp)
}

// rebuildAccessFilters adds the access filters of known pods to the batch.
func (t *podTable) rebuildAccessFilters(b *batch.Batch, keys []model.AttachmentKey) {
	for _, key := range keys {
		lp := t.byKey[key]
		t.putAccessFilters(b, &lp, t.resourcePod(lp.pod))
		t.byKey[key] = lp
	}
}

// putAccessFilters adds the pod's access filters to the batch and updates lp.filters. It includes the filters of
// draining chains, whose connections must follow the rule too.
func (t *podTable) putAccessFilters(b *batch.Batch, lp *localPod, rp resource.Pod) {
	former := lp.filters
	lp.filters = nil
	if !lp.hasKnownFilters() || t.rules.IsUndecided(lp.pod.Key) {
		b.Evict = append(b.Evict, former...)
		return
	}
	names := resource.ListAccessFilters(rp)
	for _, name := range names {
		lp.filters = append(lp.filters, cache.Key{Kind: cache.Extension, Name: name})
	}
	for _, key := range former {
		if !slices.Contains(lp.filters, key) {
			b.Evict = append(b.Evict, key)
		}
	}
	for _, name := range t.cache.FindDemanded(cache.Extension, resource.FormatAccessPrefix(rp.ID)) {
		if id, _ := resource.ParseAccessFilter(name); id == rp.ID && !lp.hasFilter(name) {
			names = append(names, name)
		}
	}
	t.buildAccessFilters(b, lp.pod, rp, names...)
}

// buildAccessFilters adds the pod's filters with these names to the batch, without the parts that the budget refuses.
func (t *podTable) buildAccessFilters(b *batch.Batch, pod model.Pod, rp resource.Pod, names ...string) {
	for _, a := range []resource.Audience{resource.OwnMesh, resource.Peers} {
		admitted, rule := t.rules.Find(pod.Key, a).ApplyTo(rp, pod.Access.Rule)
		for _, name := range names {
			if resource.FindAudience(rp, name) != a {
				continue
			}
			applied := rule
			switch isWithdrawn := resource.IsWithdrawn(rp, name); {
			case isWithdrawn && t.exports.withdrawn[name].isClosed:
				applied = access.Rule{{Port: access.OtherPorts}}
			case isWithdrawn && !t.cache.Has(cache.Key{Kind: cache.Extension, Name: name}) && t.hasOldEnvoy != nil && t.hasOldEnvoy():
				continue // an earlier registrar may have closed it, and Envoy keeps that version
			}
			if f, ok := resource.AccessFilter(admitted, applied, name); ok {
				b.Put(cache.Extension, name, f)
			}
		}
	}
}

func (lp localPod) hasKnownFilters() bool { return !lp.pod.Access.Unknown && lp.failed == nil }

func (lp localPod) hasFilter(name string) bool {
	return slices.Contains(lp.filters, cache.Key{Kind: cache.Extension, Name: name})
}

// renewAccessFilters adds the requested filters of draining chains to the batch, and evicts the filters of chains that
// have drained. A filter of an unknown pod or rule gets no response, so an Envoy that has it keeps it.
func (t *podTable) renewAccessFilters(b *batch.Batch, d cache.Demand) {
	for _, key := range d.Wanted {
		lp, ok := t.findFilterOwner(key)
		if !ok || lp.pod.Access.Unknown || lp.hasFilter(key.Name) {
			continue
		}
		t.buildAccessFilters(b, lp.pod, t.resourcePod(lp.pod), key.Name)
		b.Evict = append(b.Evict, key) // if the client has unsubscribed meanwhile
	}
	for _, key := range d.Dropped {
		if lp, _ := t.findFilterOwner(key); key.Kind == cache.Extension && !lp.hasFilter(key.Name) {
			b.Evict = append(b.Evict, key)
		}
	}
}

// findFilterOwner returns the pod to which an access filter belongs.
func (t *podTable) findFilterOwner(key cache.Key) (localPod, bool) {
	if id, ok := resource.ParseAccessFilter(key.Name); ok && key.Kind == cache.Extension {
		lp, ok := t.byKey[t.byID[id]]
		return lp, ok
	}
	return localPod{}, false
}
