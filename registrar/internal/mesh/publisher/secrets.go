package publisher

import (
	tlsv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/transport_sockets/tls/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// SetSVID sets an identity's certificate under both of its secret names, with a cluster
// that refers to it, so that Envoy keeps it loaded.
func (p *Publisher) SetSVID(id model.Identity, chainPEM, keyPEM []byte) {
	pair := resource.SVID(id, chainPEM, keyPEM)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.exports.certified = p.exports.certified || id == p.cfg.IngressIdentity
	b := batch.New(p.log)
	setSecrets(b, pair[0], pair[1])
	holder := resource.CertificateCluster(id, chainPEM)
	b.Put(cache.WildcardCluster, holder.GetName(), holder)
	b.ApplyTo(p.cache)
}

// SetBundle sets the root certificates of the trust domain.
func (p *Publisher) SetBundle(trustDomain string, rootsPEM []byte) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := batch.New(p.log)
	setSecrets(b, resource.Bundle(trustDomain, rootsPEM))
	b.ApplyTo(p.cache)
}

func setSecrets(b *batch.Batch, secrets ...*tlsv3.Secret) {
	for _, s := range secrets {
		b.Put(cache.Secret, s.GetName(), s)
	}
}

// RemoveSVID removes an identity's certificate. Call it when no local pod has
// the identity any more. Draining listeners may still use it: Envoy keeps the
// certificate for them.
func (p *Publisher) RemoveSVID(id model.Identity) {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := batch.New(p.log)
	b.Delete(
		cache.Key{Kind: cache.WildcardCluster, Name: resource.CertificateClusterName(id)},
		cache.Key{Kind: cache.Secret, Name: resource.InboundSecret(id)},
		cache.Key{Kind: cache.Secret, Name: resource.OutboundSecret(id)})
	b.ApplyTo(p.cache)
}
