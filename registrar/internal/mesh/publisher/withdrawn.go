package publisher

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// An old Envoy keeps the filter chain of a withdrawn export. It does not report a peer's idle connection there, on which the
// peer could send another request for up to an hour.

// withdrawnFilter is the state of such a chain's filter.
type withdrawnFilter struct {
	since    time.Time
	isClosed bool
}

// CloseWithdrawn makes the access filters of those chains refuse every request after model.DrainTime. Until then a peer's pooled
// connections keep working, as when the pod has only left an exported Service. Call it every few seconds.
func (c Chains) CloseWithdrawn(hasOldEnvoy bool) {
	p := c.Publisher
	p.mu.Lock()
	defer p.mu.Unlock()
	t, now := p.pods, p.cfg.Now()
	former := p.exports.withdrawn
	if p.exports.withdrawn = map[string]withdrawnFilter{}; !hasOldEnvoy || p.cache.Held() {
		return
	}
	var due []model.AttachmentKey
	for _, name := range p.cache.FindDemanded(cache.Extension, "") {
		lp, ok := t.findFilterOwner(cache.Key{Kind: cache.Extension, Name: name})
		rp := resource.Pod{ID: lp.pod.Key.String(), Identity: lp.pod.Identity, Exports: lp.exports}
		if !ok || !lp.hasKnownFilters() || !resource.IsWithdrawn(rp, name) {
			continue
		}
		w, isKnown := former[name]
		if !isKnown {
			w.since = now
		}
		if !w.isClosed && now.Sub(w.since) >= model.DrainTime {
			if w.isClosed = true; !slices.Contains(due, lp.pod.Key) {
				p.log.Info("an old Envoy now refuses the requests to a withdrawn export", "pod", lp.pod.Namespace+"/"+lp.pod.Name)
				due = append(due, lp.pod.Key)
			}
		}
		p.exports.withdrawn[name] = w
	}
	if len(due) > 0 {
		b := batch.New(p.log)
		t.rebuildAccessFilters(b, due)
		b.ApplyTo(p.cache)
	}
}
