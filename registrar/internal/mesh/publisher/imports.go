package publisher

import (
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// SetImports atomically removes the imported services in gone and adds or replaces the services in now. Call
// SetPeers first, because an import from an unknown peer is ignored. Call both before responding to Envoy, or it
// would briefly lose the imported services.
func (p *Publisher) SetImports(gone []model.ServiceKey, now []model.Import) {
	p.mu.Lock()
	defer p.mu.Unlock()
	at := p.cfg.Now()
	for _, key := range gone {
		p.engine.RemoveImport(key, at)
	}
	var known []model.Import
	for _, imp := range now {
		if !slices.ContainsFunc(p.exports.peers, func(peer model.Peer) bool {
			return peer.Name == imp.Service.Peer && peer.TrustDomain == imp.TrustDomain
		}) {
			p.log.Error("ignoring an imported service with an unknown peer or trust domain",
				"service", imp.Service.String(), "trust_domain", imp.TrustDomain)
			continue
		}
		known = append(known, imp)
		if err := p.engine.SetImport(imp, at); err != nil {
			p.log.Error("ignoring an invalid imported service", "error", err)
		}
	}
	p.flushChanges()
	p.kube.SetImports(gone, known)
}

// ImportedEndpoints returns the addresses of other meshes' ingresses, in any order and with duplicates.
func (p *Publisher) ImportedEndpoints() []netip.AddrPort {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.engine.ImportedEndpoints()
}
