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
	p.kube.SetExports(exports)
	p.applyExports(slices.DeleteFunc(serviceKeys(former, t.byService), func(key model.ServiceKey) bool {
		return slices.EqualFunc(former[key], t.byService[key], model.Export.Equal)
	}))
}

// applyExports applies the changes of the exported Kubernetes Services, and renews the services whose exports have
// changed. The caller holds mu.
func (p *Publisher) applyExports(renewed []model.ServiceKey) {
	b := batch.New(p.log)
	var moved []model.ServiceKey
	for _, s := range p.kube.TakeExported() {
		if key := s.Served.Key; p.exports.setKubeService(s) {
			renewed = append(renewed, key)
		} else {
			moved = append(moved, key)
		}
	}
	slices.SortFunc(renewed, model.ServiceKey.Compare)
	for _, key := range slices.Compact(renewed) {
		p.exports.renewService(b, key)
		p.pods.renewExportChains(b, key)
	}
	for _, key := range moved {
		for _, name := range p.exports.names[key] {
			p.exports.renewEndpoints(b, name)
		}
		p.pods.renewExportChains(b, key)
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
		p.exports.renewService(b, key)
	default:
		for _, name := range p.exports.names[key] {
			if _, ok := pc.ports[p.exports.ports[name].port.Number]; ok {
				p.exports.renewEndpoints(b, name)
			}
		}
	}
	p.pods.renewExportChains(b, key)
}
