package projection

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// serviceIndex maps keys, names and virtual addresses to services, and services to their names. It does not apply
// pending changes, so the Engine settles the services before it answers a query from the index.
type serviceIndex struct {
	cfg      Config
	services map[model.ServiceKey]*service
	flats    map[string]*flatName  // by service name
	hosts    map[string][]*service // imported services by hostname; see Engine.hostTaken
	vips     *vipPool
}

func newServiceIndex(cfg Config) *serviceIndex {
	return &serviceIndex{
		cfg:      cfg,
		services: map[model.ServiceKey]*service{},
		flats:    map[string]*flatName{},
		hosts:    map[string][]*service{},
		vips:     newVIPPool(cfg.VIP4, cfg.VIP6),
	}
}

// removeService removes a service, and returns the services that are waiting for its hostname.
func (x *serviceIndex) removeService(s *service) []*service {
	delete(x.services, s.key)
	if s.key.Peer == "" {
		return nil
	}
	rest := slices.DeleteFunc(x.hosts[s.longName], func(o *service) bool { return o == s })
	if len(rest) == 0 {
		delete(x.hosts, s.longName)
		return nil
	}
	x.hosts[s.longName] = rest
	return rest
}
