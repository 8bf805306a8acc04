package projection

import (
	"net/netip"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// View returns the service with all its clusters and their endpoints. Its cost grows
// with endpoints times clusters; use Shape and Cluster where one of them is enough.
func (e *Engine) View(key model.ServiceKey) (View, bool) {
	v, ok := e.Shape(key)
	for i := range v.Clusters {
		c := &v.Clusters[i]
		c.Endpoints = e.index.services[key].selectEndpoints(c.ID.Port, c.Protocol.Class(), c.ID.Selector)
	}
	return v, ok
}

// Lookup returns the virtual addresses to which a DNS name resolves. ok is false for a
// name that belongs to no service; its DNS answer is NXDOMAIN.
func (e *Engine) Lookup(name string) (v4, v6 netip.Addr, ok bool) {
	e.settleServices()
	a, err := authority.Parse(name, e.cfg.Domain)
	if err != nil || a.Port != 0 {
		return v4, v6, false
	}
	s := e.index.services[serviceKey(a.Namespace, a.Service)]
	if a.Namespace == "" {
		s = e.index.wantedFlatOwner(a.Service)
	}
	if s == nil || !s.known || s.step == Leaving {
		return v4, v6, false
	}
	v, _ := e.Shape(s.key)
	return v.VIP4, v.VIP6, v.VIP4.IsValid()
}
