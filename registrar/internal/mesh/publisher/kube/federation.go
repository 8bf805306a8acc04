package kube

import (
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services/export"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// SetPeers sets the other meshes to which ports can fail over.
func (p *Publisher) SetPeers(peers []model.Peer) {
	names := make([]string, len(peers))
	for i, peer := range peers {
		names[i] = peer.Name
	}
	p.update(func() { p.engine.SetPeers(names) })
}

// SetImports is as in services.Engine. The peers' roots must be in the cache.
func (p *Publisher) SetImports(gone []model.ServiceKey, now []model.Import) {
	p.update(func() { p.engine.SetImports(gone, now) })
}

// ListFailovers is as in services.Engine.
func (p *Publisher) ListFailovers() []services.View {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.ListFailovers()
}

// SetExports replaces the exports whose Services TakeExported follows.
func (p *Publisher) SetExports(exports []model.Export) {
	p.update(func() { p.exports.Set(exports) })
}

// TakeExported returns the exported Services that may have changed since the last call. A snapshot counts before the API
// server has confirmed it, because Envoy would otherwise close the peers' connections after each restart.
func (p *Publisher) TakeExported() []export.Service {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.recordsSynced {
		return nil
	}
	changed := p.exports.TakeChanged()
	for _, s := range changed {
		if !s.HeldUntil.IsZero() {
			time.AfterFunc(time.Until(s.HeldUntil), func() { p.update(func() { p.exports.Mark([]model.ServiceKey{s.Served.Key}, nil) }) })
		}
	}
	return changed
}
