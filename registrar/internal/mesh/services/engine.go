package services

import (
	"cmp"
	"maps"
	"net/netip"
	"reflect"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/fairshare"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Batch is a set of changes to Services and EndpointSlices.
type Batch struct {
	Services        []model.KubeService
	DeletedServices []model.ServiceKey
	// AllServices is set if Services is a complete list, which deletes all other Services.
	AllServices bool

	Slices        []model.EndpointSlice
	DeletedSlices []model.SliceKey
	// AllSlices is set if Slices is a complete list, which deletes all other slices.
	AllSlices bool
	// Received is when the batch arrived from the API server. It is zero for a stored batch.
	Received time.Time
}

// IsEmpty reports whether b changes nothing.
func (b Batch) IsEmpty() bool {
	return len(b.Services)+len(b.DeletedServices)+len(b.Slices)+len(b.DeletedSlices) == 0 && !b.AllServices && !b.AllSlices
}

// Snapshot is what a registrar stores across restarts, or a change to it.
type Snapshot struct {
	Batch
	// Labeled is the complete list of labeled namespaces.
	Labeled []string
	// HTTPPorts holds all their values of annotation.KeyHTTPPorts.
	HTTPPorts map[string]string
}

// Engine holds one node's view of Services, slices and records. It is not safe for concurrent use.
type Engine struct {
	Pods *PodTable

	node, zone string
	mode       model.PortMode
	labeled    map[string]struct{}
	httpPorts  map[string][]annotation.PortSelector

	services map[model.ServiceKey]*model.KubeService
	slices   map[model.SliceKey]*model.EndpointSlice
	// slicesOf holds each Service's slices. A slice can arrive before its Service.
	slicesOf map[model.ServiceKey]sliceList
	// records holds only the records with model.ServicesKey, by UID.
	records   map[string]*record
	addresses map[netip.Addr]*address
	// unconfirmed includes the addresses of the endpoints that are Unconfirmed.
	unconfirmed map[netip.Addr]struct{}
	// routed holds the arguments of SetRouted.
	routed map[model.ServiceKey][]uint16
	// failingOver holds the parsed annotation.KeyFailover of the Services that have a valid entry.
	failingOver map[model.ServiceKey]annotation.PortFailover
	offers      peerOffers

	// dirty, formerOwners, formerPorts and newPorts collect the work for TakeChanges, and changedSpecs for TakeChangedSpecs.
	dirty        map[netip.Addr]struct{}
	formerOwners formerOwners
	formerPorts  []Port
	newPorts     []netip.AddrPort
	changedSpecs map[model.ServiceKey]struct{}
	// destinations counts the entries that TakeChanges has reported.
	destinations fairshare.Usage

	unsavedServices map[model.ServiceKey]struct{}
	unsavedSlices   map[model.SliceKey]struct{}
}

// New returns an empty Engine for the node with this name and zone.
func New(node, zone string) *Engine {
	e := &Engine{
		node: node, zone: zone,
		services:        map[model.ServiceKey]*model.KubeService{},
		slices:          map[model.SliceKey]*model.EndpointSlice{},
		slicesOf:        map[model.ServiceKey]sliceList{},
		records:         map[string]*record{},
		addresses:       map[netip.Addr]*address{},
		unconfirmed:     map[netip.Addr]struct{}{},
		routed:          map[model.ServiceKey][]uint16{},
		failingOver:     map[model.ServiceKey]annotation.PortFailover{},
		offers:          newPeerOffers(),
		changedSpecs:    map[model.ServiceKey]struct{}{},
		dirty:           map[netip.Addr]struct{}{},
		formerOwners:    formerOwners{},
		unsavedServices: map[model.ServiceKey]struct{}{},
		unsavedSlices:   map[model.SliceKey]struct{}{},
	}
	e.Pods = newPodTable(e)
	return e
}

// SetZone sets the node's zone, which selects among endpoints with topology hints.
func (e *Engine) SetZone(zone string) {
	if zone == e.zone {
		return
	}
	e.zone = zone
	for key := range e.services {
		e.touchService(key)
	}
}

// SetLabeled sets the complete list of namespaces whose Services the mesh may carry.
func (e *Engine) SetLabeled(namespaces []string) {
	old := e.labeled
	e.labeled = make(map[string]struct{}, len(namespaces))
	for _, name := range namespaces {
		e.labeled[name] = struct{}{}
	}
	for key := range e.services {
		if _, was := old[key.Namespace]; was != e.isLabeled(key.Namespace) {
			e.touchSpec(key)
		}
	}
}

func (e *Engine) isLabeled(namespace string) bool {
	_, ok := e.labeled[namespace]
	return ok
}

// Apply applies the changes in b. The Engine owns the values in b from then on.
func (e *Engine) Apply(b Batch) {
	if b.AllServices {
		b.DeletedServices = listMissing(e.services, b.Services, func(s model.KubeService) model.ServiceKey { return s.Key })
	}
	if b.AllSlices {
		b.DeletedSlices = listMissing(e.slices, b.Slices, func(s model.EndpointSlice) model.SliceKey { return s.Key })
	}
	isStored := b.Received.IsZero()
	if b.AllSlices {
		b.Received = time.Time{} // a list can follow a long outage, so its new endpoints may have been ready for long
	}
	for _, key := range b.DeletedServices {
		e.deleteService(key)
	}
	for _, s := range b.Services {
		if !isStored {
			e.noteNewPorts(&s)
		}
		e.setService(&s)
	}
	// Link all new slices while the old slices are still linked, so that an endpoint stays Meshed in whichever slice
	// lists it now.
	linked := make([]*model.EndpointSlice, 0, len(b.Slices))
	for _, s := range b.Slices {
		e.dateEndpoints(&s, b.Received)
		if !isStored {
			e.markUnconfirmed(&s)
		}
		e.linkEndpoints(&s)
		linked = append(linked, &s)
	}
	for _, s := range linked {
		e.replaceSlice(s)
	}
	for _, key := range b.DeletedSlices {
		e.deleteSlice(key)
	}
}

// listMissing returns the keys of held that are not in list.
func listMissing[K comparable, V any](held map[K]*V, list []V, keyOf func(V) K) []K {
	listed := make(map[K]bool, len(list))
	for _, v := range list {
		listed[keyOf(v)] = true
	}
	var missing []K
	for key := range held {
		if !listed[key] {
			missing = append(missing, key)
		}
	}
	return missing
}

// noteNewPorts collects the ClusterIPs and ports that a Service has not had before.
func (e *Engine) noteNewPorts(s *model.KubeService) {
	known := map[Port]bool{}
	if old := e.services[s.Key]; old != nil && old.UID == s.UID {
		for _, p := range listPorts(old) {
			known[p] = true
		}
	}
	for _, p := range listPorts(s) {
		if !known[p] {
			e.newPorts = append(e.newPorts, p.At)
		}
	}
}

func (e *Engine) setService(s *model.KubeService) {
	old := e.services[s.Key]
	if old != nil && old.UID == s.UID {
		s.Identities = old.Identities
	}
	if reflect.DeepEqual(old, s) {
		return
	}
	e.deleteService(s.Key)
	e.services[s.Key] = s
	if byPort, _ := s.ParseFailover(); hasFailover(s, byPort) {
		e.failingOver[s.Key] = byPort
	}
	e.unsavedServices[s.Key] = struct{}{}
	for _, ip := range s.ClusterIPs {
		a := e.ensureAddress(ip)
		e.formerOwners.remember(ip, a)
		a.services = append(a.services, s)
	}
	for _, slice := range e.slicesOf[s.Key] {
		for _, ep := range slice.Endpoints {
			e.addIdentity(s.Key, e.addresses[ep.Address].findRecord(ep.Pod))
		}
	}
	e.touchSpec(s.Key)
}

func (e *Engine) deleteService(key model.ServiceKey) {
	s := e.services[key]
	if s == nil {
		return
	}
	e.touchSpec(key)
	for _, ip := range s.ClusterIPs {
		a := e.addresses[ip]
		e.formerOwners.remember(ip, a)
		a.services = slices.DeleteFunc(a.services, func(o *model.KubeService) bool { return o == s })
	}
	e.formerPorts = append(e.formerPorts, listPorts(s)...)
	delete(e.services, key)
	delete(e.failingOver, key)
	e.unsavedServices[key] = struct{}{}
}

// addIdentity makes a Service accept the identity of r, which may be nil. Only limitIdentities removes it.
func (e *Engine) addIdentity(key model.ServiceKey, r *record) {
	s := e.services[key]
	if s == nil || r == nil {
		return
	}
	id := r.identity.Value()
	if i, found := slices.BinarySearch(s.Identities, id); !found {
		s.Identities = slices.Insert(slices.Clone(s.Identities), i, id) // callers may hold the old list
		e.unsavedServices[key] = struct{}{}
	}
}

// limitIdentities drops the identities that no endpoint of a Service has, if there are more than
// model.MaxFormerIdentities. A Service without pods keeps them, because an export needs at least one.
func (e *Engine) limitIdentities(s *model.KubeService) {
	if len(s.Identities) <= model.MaxFormerIdentities {
		return
	}
	current := map[string]struct{}{}
	for _, slice := range e.slicesOf[s.Key] {
		for _, ep := range slice.Endpoints {
			if r := e.addresses[ep.Address].findRecord(ep.Pod); r != nil {
				current[r.identity.Value()] = struct{}{}
			}
		}
	}
	if len(current) > 0 && len(s.Identities)-len(current) > model.MaxFormerIdentities {
		s.Identities, e.unsavedServices[s.Key] = slices.Sorted(maps.Keys(current)), struct{}{}
	}
}

func (e *Engine) linkEndpoints(s *model.EndpointSlice) {
	for i := range s.Endpoints {
		a := e.ensureAddress(s.Endpoints[i].Address)
		a.listings = append(a.listings, listing{slice: s, SliceEndpoint: &s.Endpoints[i]})
		e.joinListings(a)
		e.touchListed(s.Endpoints[i].Address, a)
	}
}

// replaceSlice puts a slice whose endpoints are linked in the place of its previous version.
func (e *Engine) replaceSlice(s *model.EndpointSlice) {
	old := e.slices[s.Key]
	if old != nil {
		e.unlinkSlice(old)
	}
	e.slices[s.Key] = s
	key := serviceOf(s)
	i, _ := slices.BinarySearchFunc(e.slicesOf[key], s, func(a, b *model.EndpointSlice) int { return cmp.Compare(a.Key.Name, b.Key.Name) })
	e.slicesOf[key] = slices.Insert(e.slicesOf[key], i, s)
	e.touchService(key)
	if !reflect.DeepEqual(old, s) { // a relist must not rewrite the whole store
		e.unsavedSlices[s.Key] = struct{}{}
	}
}

func (e *Engine) deleteSlice(key model.SliceKey) {
	if s := e.slices[key]; s != nil {
		e.unlinkSlice(s)
		delete(e.slices, key)
		e.unsavedSlices[key] = struct{}{}
	}
}

func (e *Engine) unlinkSlice(s *model.EndpointSlice) {
	for _, ep := range s.Endpoints {
		if a := e.addresses[ep.Address]; a != nil { // nil if the slice lists the address twice
			a.listings = slices.DeleteFunc(a.listings, func(l listing) bool { return l.slice == s })
			e.touchListed(ep.Address, a)
			e.releaseAddress(ep.Address, a)
		}
	}
	key := serviceOf(s)
	e.slicesOf[key] = slices.DeleteFunc(e.slicesOf[key], func(o *model.EndpointSlice) bool { return o == s })
	if len(e.slicesOf[key]) == 0 {
		delete(e.slicesOf, key)
	}
	e.touchService(key)
}

func serviceOf(s *model.EndpointSlice) model.ServiceKey {
	return model.ServiceKey{Namespace: s.Key.Namespace, Name: s.Service}
}

// touchService makes TakeChanges look at a Service, if it exists.
func (e *Engine) touchService(key model.ServiceKey) {
	e.Pods.touchHeadless(key)
	if s := e.services[key]; s != nil {
		for _, ip := range s.ClusterIPs {
			e.dirty[ip] = struct{}{}
		}
	}
}

func listPorts(s *model.KubeService) (out []Port) {
	for _, ip := range s.ClusterIPs {
		out = appendPorts(out, ip, s)
	}
	return out
}

func appendPorts(to []Port, ip netip.Addr, s *model.KubeService) []Port {
	for _, p := range s.Ports {
		to = append(to, Port{At: netip.AddrPortFrom(ip, p.Number), Service: s.Key})
	}
	return to
}
