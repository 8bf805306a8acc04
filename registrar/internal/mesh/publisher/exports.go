package publisher

import (
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// SetExports replaces the complete set of ports that peers may call. An export has no effect until SetPeers has set
// its peer. Call both before responding to Envoy, which would otherwise close the peers' connections.
func (p *Publisher) SetExports(exports []model.Export) {
	p.mu.Lock()
	defer p.mu.Unlock()
	t := p.exports
	former := t.byService
	t.set, t.byService = true, map[model.ServiceKey][]model.Export{}
	for _, e := range exports {
		t.byService[e.Service] = append(t.byService[e.Service], e)
	}
	b := batch.New(p.log)
	for _, key := range serviceKeys(former, t.byService) {
		if !slices.EqualFunc(former[key], t.byService[key], model.Export.Equal) {
			p.renewExports(b, key)
		}
	}
	p.exports.setIngress(b)
	b.ApplyTo(p.cache)
	p.wakeExports()
}

// serviceKeys returns the sorted keys of both maps.
func serviceKeys(a, b map[model.ServiceKey][]model.Export) []model.ServiceKey {
	all := maps.Clone(a)
	maps.Copy(all, b)
	return slices.SortedFunc(maps.Keys(all), model.ServiceKey.Compare)
}

// applyToExports adds the export resources affected by a service's change to the batch.
func (p *Publisher) applyToExports(b *batch.Batch, key model.ServiceKey, pc *pendingChange) {
	switch {
	case len(p.exports.byService[key]) == 0:
		return
	case pc.shape || pc.clusters || pc.gone:
		p.renewExports(b, key)
		return
	}
	for _, name := range p.exports.names[key] {
		if _, ok := pc.ports[p.exports.ports[name].port.Number]; ok {
			p.exports.renewEndpoints(b, name)
		}
	}
	p.pods.renewExportChains(b, key)
}

// renewExports adds the ingress clusters and the local pods' listeners to the batch, after a service's ports or
// exports have changed.
func (p *Publisher) renewExports(b *batch.Batch, key model.ServiceKey) {
	p.exports.renewService(b, key)
	p.pods.renewExportChains(b, key)
}
