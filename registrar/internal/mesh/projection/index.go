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

// ensureService returns the state of a service and creates it if necessary.
func (x *serviceIndex) ensureService(key model.ServiceKey) *service {
	s, ok := x.services[key]
	if !ok {
		s = &service{key: key, longName: x.cfg.longName(key), flatName: x.cfg.flatNameOf(key)}
		if key.Peer != "" {
			x.hosts[s.longName] = append(x.hosts[s.longName], s)
		}
		x.services[key] = s
	}
	return s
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

// knownService returns the service if it is known, and nil otherwise.
func (x *serviceIndex) knownService(key model.ServiceKey) *service {
	if s := x.services[key]; s != nil && s.known {
		return s
	}
	return nil
}

// hostOwner returns the known service that owns a hostname outside the mesh domain.
func (x *serviceIndex) hostOwner(host string) *service {
	i := slices.IndexFunc(x.hosts[host], func(s *service) bool { return s.known })
	if i < 0 {
		return nil
	}
	return x.hosts[host][i]
}

// flatOwner returns the service whose clusters have the flat name, nil while the
// name is refused.
func (x *serviceIndex) flatOwner(name string) *service {
	if f := x.flats[name]; f != nil {
		return f.owner
	}
	return nil
}

// wantedFlatOwner returns the service that should own a flat name, nil if there
// is none.
func (x *serviceIndex) wantedFlatOwner(name string) *service {
	for _, ns := range x.cfg.FlatNamespaces {
		key := serviceKey(ns, name)
		if s := x.knownService(key); s != nil && s.flatName != "" && s.step != Leaving {
			return s
		}
	}
	return nil
}

// dnsNames returns the names that DNS resolves to the service.
func (x *serviceIndex) dnsNames(s *service) []string {
	flat := x.wantedFlatOwner(s.key.Name) == s
	switch {
	case s.step == Leaving:
		return nil
	case flat && s.flat:
		return []string{s.flatName, s.longName}
	case flat:
		return []string{s.longName, s.flatName}
	}
	return []string{s.longName}
}

// basesOf returns the lower-case names, without ports, that a service has or had.
func (x *serviceIndex) basesOf(key model.ServiceKey) []string {
	bases := []string{x.cfg.longName(key)}
	if flat := x.cfg.flatNameOf(key); flat != "" {
		bases = append(bases, flat)
	}
	if v4, v6 := x.vips.addrsOf(key); v4.IsValid() {
		bases = append(bases, v4.String(), v6.String())
	}
	return bases
}

// candidateNames returns the cluster names that may lead to an HTTP port of the service.
func (x *serviceIndex) candidateNames(s *service) []string {
	suffixes := []string{"", ":" + portText(defaultHTTPPort)}
	for _, p := range s.ports {
		if p.Number != defaultHTTPPort {
			suffixes = append(suffixes, ":"+portText(p.Number))
		}
	}
	hosts := []string{x.cfg.longName(s.key)}
	if flat := x.cfg.flatNameOf(s.key); flat != "" {
		hosts = append(hosts, flat)
	}
	if v4, v6 := x.vips.addrsOf(s.key); v4.IsValid() {
		hosts = append(hosts, model.HTTPDestination+v4.String(), model.HTTPDestination+"["+v6.String()+"]")
	}
	var names []string
	for _, host := range hosts {
		for _, suffix := range suffixes {
			names = append(names, host+suffix)
		}
	}
	return names
}
