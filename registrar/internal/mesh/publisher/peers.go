package publisher

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// SetPeers replaces the complete set of meshes that this mesh federates with. Each peer's roots are a separate
// secret, named after its trust domain (resource.BundleSecret). Add a peer before anything refers to it, because
// Envoy does not use a cluster or listener without its roots. Remove a peer only after everything that refers to
// it.
func (p *Publisher) SetPeers(peers []model.Peer) {
	p.mu.Lock()
	defer p.mu.Unlock()
	// Such a peer would replace this mesh's roots, and could then issue identities for its pods.
	peers = slices.DeleteFunc(slices.Clone(peers), func(peer model.Peer) bool {
		own := peer.TrustDomain == p.cfg.TrustDomain
		if own {
			p.log.Error("ignoring a peer that has the trust domain of this mesh",
				"peer", peer.Name, "trust_domain", peer.TrustDomain, "hint", "give each mesh its own trust domain")
		}
		return own
	})
	b := batch.New(p.log)
	for _, peer := range peers {
		setSecrets(b, resource.Bundle(peer.TrustDomain, peer.Roots))
	}
	for _, former := range p.exports.peers {
		if !slices.ContainsFunc(peers, func(peer model.Peer) bool { return peer.TrustDomain == former.TrustDomain }) {
			b.Delete(cache.Key{Kind: cache.Secret, Name: resource.BundleSecret(former.TrustDomain)})
		}
	}
	p.exports.peers = peers
	for _, key := range serviceKeys(p.exports.byService, nil) {
		p.exports.renewService(b, key)
		p.pods.renewExportChains(b, key)
	}
	p.exports.setIngress(b)
	p.wakeExports()
	b.ApplyTo(p.cache)
	p.kube.SetPeers(peers)
}
