package projection

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"time"
	"unique"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Engine projects the pods' records onto services. One goroutine owns it; its methods
// are not safe for concurrent use. Its results share strings and maps with the
// records, which must not be changed.
type Engine struct {
	cfg     Config
	records map[string]*record
	addrs   addressTable
	index   *serviceIndex
	asked   askedNames
	steps   stepMachine

	// order holds the known services, sorted. It is nil if it must be recomputed.
	order []*service
	// unsettled services have changes that are not applied yet.
	unsettled map[*service]struct{}
	// withoutVIP are known services without an address, because the range is exhausted.
	withoutVIP map[*service]struct{}
	// idle services are known and have no endpoints.
	idle map[*service]struct{}
	// changes are what TakeDirty will return.
	changes changeSet

	// synced is false until the registry's records are complete.
	synced bool
	// droppedAt is when dropReusable last looked for addresses, or when the Engine was created.
	droppedAt time.Time
	// now is the latest time that a caller passed.
	now     time.Time
	scratch []byte
}

// New returns an Engine restored from saved, the Entries that earlier Changes asked to save. A saved service
// without LastSeen counts as idle starting at now. The error either names the invalid setting or is an *EntryError
// for the first entry that is unusable or conflicts with an earlier entry.
func New(cfg Config, saved []Entry, now time.Time) (*Engine, error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("projection: %w", err)
	}
	index, changes := newServiceIndex(cfg), changeSet{}
	e := &Engine{
		cfg:        cfg,
		records:    map[string]*record{},
		addrs:      addressTable{owner: map[netip.Addr]*record{}, shadow: map[netip.Addr][]*record{}, contested: map[netip.Addr]struct{}{}, changed: map[netip.Addr]struct{}{}},
		index:      index,
		asked:      newAskedNames(index, cfg.UnknownCap),
		steps:      stepMachine{index: index, changes: changes},
		unsettled:  map[*service]struct{}{},
		withoutVIP: map[*service]struct{}{},
		idle:       map[*service]struct{}{},
		changes:    changes,
		droppedAt:  now,
		now:        now,
	}
	for _, entry := range saved {
		if err := e.loadEntry(entry); err != nil {
			return nil, &EntryError{Service: entry.Service, Err: err}
		}
	}
	e.index.markFlatNamesStale()
	return e, nil
}

// Upsert adds or updates a pod's record. It ignores a record that is not newer than the stored record. The registry
// is responsible for keeping deleted records deleted. For an invalid record, Upsert returns an error and keeps the
// stored record. The caller must not modify ep afterward.
func (e *Engine) Upsert(ep model.Endpoint, now time.Time) error {
	e.advanceClock(now)
	if err := validateEndpoint(ep); err != nil {
		return fmt.Errorf("endpoint %q of %s: %w", ep.UID, ep.Service, err)
	}
	old := e.records[ep.UID]
	if old != nil && ep.Generation <= old.generation {
		return nil
	}
	r := e.newRecord(ep)
	for p := r; p != nil && p.profile != nil; p = p.byPodName {
		if p.service.addIdentity(ep.Identity) && p.service.known {
			e.changes.ensure(p.service.key).Clusters = true
			e.changes.ensure(p.service.key).Entry = true
			e.limitAccounts(p.service, ep.Identity)
		}
	}
	switch {
	case old == nil:
		r.adjustRecordCount(1)
		e.records[ep.UID] = r
		e.linkRecord(r)
	case old.attached && e.canReplaceInPlace(old, r):
		e.replaceRecord(old, r)
	default:
		r.adjustRecordCount(1)
		e.records[ep.UID] = r
		e.unlinkRecord(old)
		e.linkRecord(r)
	}
	return nil
}

// limitAccounts drops the accounts that no pod of a service has, if there are more than model.MaxFormerIdentities. added
// belongs to a record that is not stored yet.
func (e *Engine) limitAccounts(s *service, added model.Identity) {
	if !e.synced || len(s.accounts) <= s.currentAccounts+model.MaxFormerIdentities {
		return
	}
	current := []string{added.SPIFFE()}
	for _, r := range e.records { // s.records lacks the records whose address belongs to another pod
		if r.profile != nil && (r.service == s || r.byPodName != nil && r.byPodName.service == s) {
			insertSorted(&current, r.identity.Value().SPIFFE())
		}
	}
	s.currentAccounts = len(current)
	if len(s.accounts)-len(current) > model.MaxFormerIdentities {
		s.accounts = current
	}
}

// newRecord returns a record of ep that is not attached yet.
func (e *Engine) newRecord(ep model.Endpoint) *record {
	r := e.recordIn(e.index.ensureService(ep.Service), ep)
	hostname := ep.Metadata[model.HostnameKey]
	// With a long mesh domain, the per-pod name can exceed the DNS length limit.
	if own := ep.Service.OfPod(hostname); r.profile != nil && authority.ValidLabel(hostname) && len(e.cfg.longName(own)) <= maxHost {
		r.byPodName = e.recordIn(e.index.ensureService(own), ep.ByPodName())
	}
	return r
}

// recordIn returns a record of ep for one service.
func (e *Engine) recordIn(s *service, ep model.Endpoint) *record {
	r := &record{
		uid: ep.UID, generation: ep.Generation, service: s, addr: ep.Addresses[0].Unmap(), pod: ep.PodName,
		identity: unique.Make(ep.Identity), place: unique.Make(place{ep.Node, ep.Locality}),
		weight: ep.Weight, local: ep.Node == e.cfg.Node, other: findOtherAddress(ep.Addresses),
	}
	if !ep.Since.IsZero() {
		r.since = ep.Since.UnixNano()
	}
	for key := range ep.Metadata {
		// No subset can select by these keys, so a pod that has no others needs no map.
		if key != model.ServicesKey && key != model.PortModeKey && key != model.AffinityKey && key != model.FromStartKey && key != model.NameKey {
			r.metadata = ep.Metadata
			break
		}
	}
	if len(ep.Ports) > 0 {
		e.scratch = profileKey(e.scratch, ep)
		r.profile = s.internProfile(e.scratch, ep)
	}
	return r
}

// canReplaceInPlace reports whether r can replace old, the attached record of the same pod,
// without comparing other claims to the address.
func (e *Engine) canReplaceInPlace(old, r *record) bool {
	return r.profile != nil && r.hasNamesOf(old) && old.addr == r.addr && old.since == r.since && old.place.Value().node == r.place.Value().node &&
		(old.isHealthy() == r.isHealthy() || !e.addrs.hasShadowed(r.addr))
}

// replaceRecord updates an attached record in place. This is the common case of a health
// change.
func (e *Engine) replaceRecord(old, r *record) {
	if r.byPodName != nil {
		e.replaceRecord(old.byPodName, r.byPodName)
		r.byPodName = old.byPodName
	}
	s := old.service
	before := old.profile
	r.profile = s.retainProfile(r.profile)
	if old.weight != r.weight || old.readOther() != r.readOther() || old.place.Value().locality != r.place.Value().locality || !equalMetadata(old.metadata, r.metadata) {
		s.touched.addAll(before)
		s.touched.addAll(r.profile)
	} else {
		s.touched.addChanged(before, r.profile)
	}
	s.releaseProfile(before)
	r.attached = true
	*old = *r
	e.markUnsettled(s)
}

func equalMetadata(a, b map[string]string) bool {
	if len(a) != len(b) {
		return false
	}
	for k, v := range a {
		if w, ok := b[k]; !ok || v != w {
			return false
		}
	}
	return true
}

// linkRecord attaches r, unless its address belongs to another record.
func (e *Engine) linkRecord(r *record) {
	owns, lost := e.addrs.claim(r)
	if lost != nil {
		e.detachRecord(lost)
	}
	if owns {
		e.attachRecord(r)
	}
}

// unlinkRecord removes a record; its address goes to another record that claims it,
// if there is one.
func (e *Engine) unlinkRecord(r *record) {
	next := e.addrs.release(r)
	e.detachRecord(r)
	r.adjustRecordCount(-1)
	for p := r; p != nil; p = p.byPodName {
		e.markUnsettled(p.service)
	}
	if next != nil {
		e.attachRecord(next)
	}
}

func (e *Engine) attachRecord(r *record) {
	if r.profile == nil {
		return
	}
	r.service.addRecord(r, e.synced)
	if r.service.known {
		e.updateIdle(r.service)
	}
	e.markUnsettled(r.service)
	if r.byPodName != nil {
		e.attachRecord(r.byPodName)
	}
}

func (e *Engine) detachRecord(r *record) {
	if !r.attached {
		return
	}
	if r.byPodName != nil {
		e.detachRecord(r.byPodName)
	}
	r.service.removeRecord(r, e.now)
	if r.service.known {
		e.updateIdle(r.service)
	}
	e.markUnsettled(r.service)
}

// Delete removes a record, unless the stored record has a higher generation.
func (e *Engine) Delete(uid string, generation uint64, now time.Time) {
	e.advanceClock(now)
	if r := e.records[uid]; r != nil && generation >= r.generation {
		delete(e.records, uid)
		e.unlinkRecord(r)
	}
}

// Has reports whether there is a record with this UID.
func (e *Engine) Has(uid string) bool {
	_, ok := e.records[uid]
	return ok
}

// TakeContests returns the addresses that became contested between pods of several nodes since the last call.
func (e *Engine) TakeContests() []Contest { return e.addrs.takeContests() }

// Contested returns the number of addresses that pods of several nodes claimed
// at the last TakeContests.
func (e *Engine) Contested() int { return len(e.addrs.contested) }

// FreeAddresses returns how many virtual addresses new services can get, for metrics.
func (e *Engine) FreeAddresses() int { return e.index.vips.countFree() }

// Synced tells the Engine that it has received all initial records. Until then nothing is computed, saved services
// stay as they were saved, and TakeDirty returns nothing.
func (e *Engine) Synced() {
	if e.synced {
		return
	}
	e.synced = true
	for _, s := range e.index.services {
		e.markUnsettled(s)
		if s.known {
			// Report all saved services, and save them again because New may have set their LastSeen.
			c := e.changes.ensure(s.key)
			c.Shape, c.Clusters, c.Entry = true, true, true
			s.touchAll()
		}
	}
}

// Retention is how long a service stays known after its last endpoint.
func (e *Engine) Retention() time.Duration { return e.cfg.Retention }

// Expire forgets services that have had no endpoints for the retention period. It returns when to call it next, or
// the zero time if nothing is due to expire. A service is first removed from the route table and stays Leaving
// until Advance. Any change in progress completes before that. A later call drops its address; see Reusable.
func (e *Engine) Expire(now time.Time) (next time.Time) {
	e.advanceClock(now)
	if !e.synced {
		return time.Time{}
	}
	e.settleServices()
	e.dropReusable()
	for s := range e.idle {
		if s.step == Leaving {
			continue
		}
		due := s.idleSince.Add(e.cfg.Retention)
		switch {
		case !due.After(now):
			s.overdue = true
			e.markUnsettled(s)
		case next.IsZero() || due.Before(next):
			next = due
		}
	}
	return next
}

// Services iterates over the keys of the known services in ascending order, the order of the route table and of
// status. Do not modify the Engine while iterating.
func (e *Engine) Services() iter.Seq[model.ServiceKey] {
	e.settleServices()
	if e.order == nil {
		for _, s := range e.index.services {
			if s.known {
				e.order = append(e.order, s)
			}
		}
		slices.SortFunc(e.order, func(a, b *service) int { return a.key.Compare(b.key) })
	}
	order := e.order
	return func(yield func(model.ServiceKey) bool) {
		for _, s := range order {
			if !yield(s.key) {
				return
			}
		}
	}
}

// advanceClock sets the Engine's time, which never moves backward.
func (e *Engine) advanceClock(now time.Time) {
	if now.After(e.now) {
		e.now = now
	}
}

// updateIdle updates the list of idle services, and marks the service's entry as changed.
func (e *Engine) updateIdle(s *service) {
	_, was := e.idle[s]
	is := s.known && !s.isServed()
	switch {
	case is && !was:
		e.idle[s] = struct{}{}
	case !is && was:
		delete(e.idle, s)
	default:
		return
	}
	e.changes.ensure(s.key).Entry = true
}

func (e *Engine) markUnsettled(s *service) { e.unsettled[s] = struct{}{} }
