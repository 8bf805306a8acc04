package projection

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// service is the state of one service, with or without endpoints.
type service struct {
	key model.ServiceKey
	// flatName is the one-label name, "" if the namespace is not flat; longName is the
	// two-label name. Both include the domain.
	flatName, longName string

	// records are the attached records, ordered by address unless unsorted.
	records  []*record
	unsorted bool
	// recordCount counts all records of the service, attached or not.
	recordCount int
	profiles    map[string]*profile
	// balancing holds the merged settings of the pods, for each port that has any.
	balancing map[uint16]annotation.Balancing

	// accounts are the SPIFFE IDs of the service's current and former pods, sorted. The former are kept so that removing a
	// pod does not change any cluster; see Engine.limitAccounts.
	accounts []string
	// currentAccounts is how many accounts had a pod at the last count. That count reads all records, so it must be rare.
	currentAccounts int
	// lastIdentity caches the identity last added to accounts, because most pods share it.
	lastIdentity model.Identity

	// known is set if the service exists for Envoy and DNS. The fields below are valid only then.
	known bool
	// isNew is set if the service became known in the current settleServices, so Envoy has none of its resources.
	isNew bool
	// ports and def are the advertised ports and the default port, as of the last
	// settle with endpoints.
	ports []port.Port
	def   port.Port
	// closed are tcp ports that no pod advertises any more, ascending.
	closed []uint16
	// bare is the port of the cluster that has the service's bare name, as sent or being sent to Envoy. If its
	// number is 0 there is no such cluster, and portless requests are refused.
	bare port.Port
	// flat is set if the clusters use the flat name.
	flat bool
	// next is the port that Splitting leads to. If its number is 0, requests to the bare name are refused in that step.
	next  port.Port
	step  Step
	token uint64
	// retired are cluster names that Envoy must not keep, sorted.
	retired []string
	// idleSince is when the last endpoint was removed; zero while there is one.
	idleSince time.Time
	// overdue is set if the service must be forgotten as soon as its current change completes.
	overdue bool

	// imported is what another mesh offers; nil for a service of this mesh.
	imported *model.Import
	// routed are the ports that routes name; see Engine.SetRouted. routeOnly are the entries of ports that no pod has listed.
	routed, routeOnly []uint16

	// touched are the ports whose endpoints may differ since the last Change.
	touched portSet
}

// bareName returns the name F of the service's clusters, without a port.
func (s *service) bareName() string {
	if s.flat {
		return s.flatName
	}
	return s.longName
}

// desiredBarePort returns the port that the bare cluster should have: the default port,
// or none if that is not an HTTP port.
func (s *service) desiredBarePort() port.Port {
	if s.def.Protocol.Class() != port.ClassHTTP || s.isDefaultUnknown() {
		return port.Port{}
	}
	return s.def
}

// portlessPort returns the port that requests without a port reach. While Splitting, that is already the new default
// port, although the bare cluster still has the old one.
func (s *service) portlessPort() port.Port {
	if s.step == Splitting && s.next.Number != 0 {
		return s.next
	}
	return s.bare
}

// portProtocol returns the decided protocol of an advertised port.
func (s *service) portProtocol(number uint16) (port.Protocol, bool) {
	i, ok := slices.BinarySearchFunc(s.ports, number, func(p port.Port, n uint16) int { return int(p.Number) - int(n) })
	if !ok {
		return port.Unknown, false
	}
	return s.ports[i].Protocol, true
}

// servesPort reports whether the service has this port with this wire class.
func (s *service) servesPort(number uint16, class port.Class) bool {
	p, ok := s.portProtocol(number)
	return ok && p.Class() == class
}

// isPortReady reports whether a pod is healthy on a tcp port.
func (s *service) isPortReady(number uint16) bool {
	if p, ok := portOf(s.imported, number); ok {
		return len(p.Endpoints) > 0
	}
	for _, p := range s.profiles {
		if health, ok := p.endpointHealth(number, port.ClassTCP); ok && health == model.Healthy {
			return true
		}
	}
	return false
}

// internProfile returns the profile of a record, reusing an existing profile if possible. It does not increment
// the pod count; addRecord does.
func (s *service) internProfile(buf []byte, ep model.Endpoint) *profile {
	if p, ok := s.profiles[string(buf)]; ok {
		return p
	}
	return newProfile(string(buf), ep)
}

// retainProfile increments the pod count of p and returns the interned profile that equals p.
func (s *service) retainProfile(p *profile) *profile {
	if known, ok := s.profiles[p.key]; ok {
		p = known
	} else {
		if s.profiles == nil {
			s.profiles = map[string]*profile{}
		}
		s.profiles[p.key] = p
	}
	p.pods++
	return p
}

// releaseProfile decrements the pod count of p.
func (s *service) releaseProfile(p *profile) {
	p.pods--
	if p.pods == 0 {
		delete(s.profiles, p.key)
	}
}

// addRecord makes r an endpoint of the service. With sorted, it is inserted in
// order; otherwise the records are sorted when needed, which is faster during
// the first sync.
func (s *service) addRecord(r *record, sorted bool) {
	r.profile = s.retainProfile(r.profile)
	r.attached = true
	s.touched.addAll(r.profile)
	s.idleSince, s.overdue = time.Time{}, false
	if !sorted || s.unsorted {
		s.unsorted = true
		s.records = append(s.records, r)
		return
	}
	i, _ := s.searchRecords(r.addr)
	s.records = slices.Insert(s.records, i, r)
}

// removeRecord is the reverse of addRecord.
func (s *service) removeRecord(r *record, now time.Time) {
	s.sortRecords()
	if i, ok := s.searchRecords(r.addr); ok {
		s.records = slices.Delete(s.records, i, i+1)
	}
	s.touched.addAll(r.profile)
	s.releaseProfile(r.profile)
	r.attached = false
	if len(s.records) == 0 {
		s.records = nil
	}
	if !s.isServed() {
		s.idleSince = now
	}
}

// searchRecords finds an address among the sorted records; attached records never share an address.
func (s *service) searchRecords(a netip.Addr) (int, bool) {
	return slices.BinarySearchFunc(s.records, a, func(r *record, a netip.Addr) int { return r.addr.Compare(a) })
}

// sortRecords orders the records by address.
func (s *service) sortRecords() {
	if s.unsorted {
		slices.SortFunc(s.records, func(a, b *record) int { return a.addr.Compare(b.addr) })
		s.unsorted = false
	}
}

// addIdentity adds the identity of a pod and reports whether it is new.
func (s *service) addIdentity(id model.Identity) bool {
	if id == s.lastIdentity {
		return false
	}
	s.lastIdentity = id
	return insertSorted(&s.accounts, id.SPIFFE())
}

// insertSorted puts v into a sorted list and reports whether it was not there.
func insertSorted(list *[]string, v string) bool {
	i, found := slices.BinarySearch(*list, v)
	if !found {
		*list = slices.Insert(*list, i, v)
	}
	return !found
}

// advertisedPorts returns the ports and the default port of a service that is served.
func (s *service) advertisedPorts() decision {
	switch {
	case len(s.records) > 0:
		return s.addRoutedPorts(decidePorts(s.profiles))
	case s.imported == nil:
		return s.addRoutedPorts(decision{ports: s.listPodPorts(), def: s.def})
	}
	def, _ := portOf(s.imported, s.imported.Default)
	return decision{ports: importedPorts(s.imported), def: def.Port}
}

// maxClosed limits the closed ports of a service whose ports keep changing.
const maxClosed = 256

// closedBy returns the closed ports once the service advertises these ports.
func (s *service) closedBy(advertised []port.Port) []uint16 {
	out := slices.Clone(s.closed)
	for _, p := range s.ports {
		if p.Protocol.Class() == port.ClassTCP {
			out = append(out, p.Number)
		}
	}
	out = slices.DeleteFunc(out, func(number uint16) bool {
		return slices.ContainsFunc(advertised, func(p port.Port) bool { return p.Number == number })
	})
	slices.Sort(out)
	return out[:min(len(out), maxClosed)]
}

// refreshBalancing merges the pods' balancing settings, and reports whether they changed. Unhealthy pods count too, so that
// readiness does not replace clusters.
func (s *service) refreshBalancing() bool {
	var merged map[uint16]annotation.Balancing
	for _, p := range s.profiles {
		for _, status := range p.ports {
			b := p.balancing.Find(status.Number)
			if b == (annotation.Balancing{}) {
				continue
			}
			if merged == nil {
				merged = map[uint16]annotation.Balancing{}
			}
			merged[status.Number] = merged[status.Number].Merge(b)
		}
	}
	changed := !maps.EqualFunc(merged, s.balancing, annotation.Balancing.Equal)
	s.balancing = merged
	return changed
}

// refreshPorts updates the ports and the default port, unless the service is not served. shape reports that they
// changed, and clusters reports that the bytes of a cluster changed.
func (s *service) refreshPorts() (shape, clusters bool) {
	if !s.isServed() {
		return false, false
	}
	d := s.advertisedPorts()
	if d.def == s.def && slices.Equal(d.ports, s.ports) {
		return false, false
	}
	for _, p := range d.ports {
		if old, ok := s.portProtocol(p.Number); ok && old != p.Protocol {
			clusters = true
			s.touched.add(p.Number)
		}
	}
	s.closed = s.closedBy(d.ports)
	s.ports, s.def = d.ports, d.def
	// The bare cluster adopts a new protocol of its port, as long as that is
	// an HTTP protocol.
	if p, ok := s.portProtocol(s.bare.Number); ok && p.Class() == port.ClassHTTP {
		s.bare.Protocol = p
	}
	return true, clusters
}
