package projection

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxHost is the maximum length of a DNS name.
const maxHost = 253

// SetImport adds or replaces a service from another mesh. For an invalid import, it returns an error and keeps the
// stored import. The caller must not modify the import's slices afterward.
func (e *Engine) SetImport(imp model.Import, now time.Time) error {
	e.advanceClock(now)
	if err := e.cfg.validateImport(imp); err != nil {
		return fmt.Errorf("import %s: %w", imp.Service, err)
	}
	s := e.index.ensureService(imp.Service)
	s.idleSince, s.overdue = time.Time{}, false
	e.replaceImport(s, &imp)
	return nil
}

// RemoveImport removes a service from another mesh. The service stays known for the retention period, during which
// its clusters are tombstones.
func (e *Engine) RemoveImport(key model.ServiceKey, now time.Time) {
	e.advanceClock(now)
	if s := e.index.services[key]; s != nil && s.imported != nil {
		s.idleSince = e.now
		e.replaceImport(s, nil)
		s.overdue = slices.ContainsFunc(e.index.hosts[s.longName], (*service).isServed)
	}
}

func (e *Engine) replaceImport(s *service, imp *model.Import) {
	old := s.imported
	s.imported = imp
	s.touchImported(old, imp)
	if s.known {
		e.updateIdle(s)
		if !sameServers(old, imp) {
			e.changes.ensure(s.key).Clusters = true
		}
	}
	e.markUnsettled(s)
}

// validateImport returns an error for an import that would break the names of other services.
func (c Config) validateImport(imp model.Import) error {
	if err := c.validateHost(imp.Service); err != nil {
		return err
	}
	ports := importedPorts(&imp)
	if len(ports) == 0 {
		return fmt.Errorf("it has no ports")
	}
	return validatePorts(ports, imp.Default)
}

// validateHost returns an error unless an imported service's key is a hostname outside the mesh domain with at
// least two labels. Single-label names are resolved through the pods' search domains.
func (c Config) validateHost(key model.ServiceKey) error {
	if _, err := authority.Parse(key.Name, c.Domain); !errors.Is(err, authority.ErrForeign) {
		return fmt.Errorf("its name is under the mesh domain %s", c.Domain)
	}
	labels := strings.Split(key.Name, ".")
	for _, label := range labels {
		if !authority.ValidLabel(label) {
			return fmt.Errorf("its name has %q, which is not a lowercase DNS label", label)
		}
	}
	if last := labels[len(labels)-1]; key.Namespace != "" || len(labels) < 2 || len(key.Name) > maxHost || strings.Trim(last, "0123456789") == "" {
		return fmt.Errorf("its name is not a hostname with at least two labels")
	}
	return nil
}

// importedPorts returns the ports of an import without their endpoints.
func importedPorts(imp *model.Import) []port.Port {
	out := make([]port.Port, len(imp.Ports))
	for i, p := range imp.Ports {
		out[i] = p.Port
	}
	return out
}

// sameServers reports whether the clusters of both imports accept the same servers and send the same SNI, Host and
// offer of frames, on the ports that they have in common.
func sameServers(a, b *model.Import) bool {
	if a == nil || b == nil {
		return a == b
	}
	return a.TrustDomain == b.TrustDomain && slices.Equal(a.SANs, b.SANs) && !slices.ContainsFunc(a.Ports, func(p model.ImportPort) bool {
		other, ok := portOf(b, p.Number)
		return ok && (other.SNI != p.SNI || other.Host != p.Host || other.Frames != p.Frames)
	})
}

// portOf returns a port of imp. imp may be nil.
func portOf(imp *model.Import, number uint16) (model.ImportPort, bool) {
	if imp != nil {
		for _, p := range imp.Ports {
			if p.Number == number {
				return p, true
			}
		}
	}
	return model.ImportPort{}, false
}

// touchImported marks the ports whose load assignments differ.
func (s *service) touchImported(old, now *model.Import) {
	for _, pair := range [][2]*model.Import{{old, now}, {now, old}} {
		if pair[0] == nil {
			continue
		}
		for _, p := range pair[0].Ports {
			if other, ok := portOf(pair[1], p.Number); !ok || p.Frames != other.Frames || !slices.Equal(p.Endpoints, other.Endpoints) {
				s.touched.add(p.Number)
			}
		}
	}
}

// isPortWithdrawn reports whether the service is imported and its mesh no longer offers the port. A cluster for
// such a port would have neither SNI nor identities, so it must not be built.
func (s *service) isPortWithdrawn(number uint16) bool {
	_, offered := portOf(s.imported, number)
	return s.key.Peer != "" && !offered
}

// isServed reports whether the service has endpoints, an import or routes to compute its ports from.
func (s *service) isServed() bool {
	return len(s.records) > 0 || s.imported != nil || len(s.routed) > 0
}

// importedCluster fills in the cluster fields that come from the other mesh.
func (s *service) importedCluster(c *Cluster) {
	c.Imported = true
	if p, offered := portOf(s.imported, c.ID.Port); offered {
		c.SNI, c.Host, c.TrustDomain, c.Identities = p.SNI, p.Host, s.imported.TrustDomain, slices.Clone(s.imported.SANs)
		c.PeerFrames = p.Frames
	}
}

// importedEndpoints returns the ingresses that lead to a port.
func (s *service) importedEndpoints(number uint16) []ClusterEndpoint {
	p, _ := portOf(s.imported, number)
	var out []ClusterEndpoint
	byFamily := map[bool][]netip.AddrPort{}
	for _, a := range p.Endpoints {
		byFamily[a.Addr().Is4()] = append(byFamily[a.Addr().Is4()], a)
	}
	for i, a := range p.Endpoints {
		ep := ClusterEndpoint{Addr: a.Addr(), Port: a.Port(), Weight: 1, Health: model.Healthy}
		if others := byFamily[!a.Addr().Is4()]; len(others) > 0 {
			ep.Other = others[i%len(others)]
		}
		out = append(out, ep)
	}
	return out
}

// hostTaken reports whether another peer's service owns the hostname of s. A hostname moves when its peer is
// renamed or another peer takes it over. The previous owner is then forgotten as soon as it is no longer offered,
// and only then does s become known. If both were known together, their virtual hosts would collide and Envoy would
// reject the whole route table.
func (e *Engine) hostTaken(s *service) bool {
	owner := e.index.hostOwner(s.longName)
	if owner != nil && !owner.isServed() {
		owner.overdue = true
		e.markUnsettled(owner)
	}
	return owner != nil
}

// deleteService deletes a service that has no state left, and requeues the services waiting for its hostname.
func (e *Engine) deleteService(s *service) {
	for _, o := range e.index.removeService(s) {
		e.markUnsettled(o)
	}
}

// findImported implements lookupName for names outside the mesh domain. Envoy requests such a name only as spelled
// in the route table, so it is compared byte for byte.
func (x *serviceIndex) findImported(name string) lookupResult {
	host, text, hasPort := strings.Cut(name, ":")
	s := x.hostOwner(host)
	if s == nil {
		return lookupResult{match: foreign}
	}
	var number uint16
	if hasPort {
		n, err := port.ParseNumber(text)
		if err != nil {
			return lookupResult{match: foreign}
		}
		number = n
	}
	return findPort(name, host, number, s)
}

// ImportedEndpoints returns the addresses of other meshes' ingresses, in any order and with duplicates.
func (e *Engine) ImportedEndpoints() []netip.AddrPort {
	var out []netip.AddrPort
	for _, s := range e.index.services {
		if s.imported != nil {
			for _, p := range s.imported.Ports {
				out = append(out, p.Endpoints...)
			}
		}
	}
	return out
}
