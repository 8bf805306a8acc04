package projection

import (
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// settleServices brings every service with pending changes up to date, ordered by key, so
// that the order in which the changes arrived does not matter. Settling one service
// can unsettle another that wants the same flat name.
func (e *Engine) settleServices() {
	if !e.synced {
		return
	}
	for len(e.unsettled) > 0 {
		batch := slices.SortedFunc(maps.Keys(e.unsettled), func(a, b *service) int { return a.key.Compare(b.key) })
		clear(e.unsettled)
		for _, s := range batch {
			e.refreshService(s)
		}
		for _, name := range slices.Sorted(maps.Keys(flatNamesOf(batch))) {
			e.settleFlat(name)
		}
		for _, s := range batch {
			if s.known {
				e.steps.stepDefault(s)
				s.isNew = false
			}
			if s.known && s.overdue && s.step == Settled {
				e.steps.beginStep(s, Leaving)
				e.markUnsettled(s) // for the next owner of the flat name
			}
		}
	}
}

// refreshService updates one service's ports, and whether it is known.
func (e *Engine) refreshService(s *service) {
	if s.known && s.step == Leaving && s.isServed() {
		e.steps.beginStep(s, Settled) // it has endpoints again, and Envoy still has its old clusters
	}
	shape, clusters := s.refreshPorts()
	clusters = s.refreshBalancing() || clusters
	switch {
	case s.known:
		if _, missing := e.withoutVIP[s]; missing && e.allocateVIP(s) {
			shape = true
		}
	case s.isServed():
		if e.hostTaken(s) {
			return
		}
		e.makeKnown(s)
		shape, clusters = true, true
	case s.recordCount == 0:
		e.deleteService(s) // its records were added and removed between two reads
		return
	default:
		return
	}
	c := e.changes.ensure(s.key)
	if shape {
		e.index.unretireClusters(s) // a port may be served again
		c.Shape, c.Entry = true, true
	}
	c.Clusters = c.Clusters || clusters
	if c.isEmpty() && len(s.touched) == 0 {
		delete(e.changes, s.key)
	}
}

// makeKnown starts serving a service.
func (e *Engine) makeKnown(s *service) {
	s.known, s.isNew = true, true
	s.step, s.token = Settled, 0
	s.bare, s.flat, s.retired = port.Port{}, false, nil
	e.order = nil
	e.allocateVIP(s)
	e.updateIdle(s)
	c := e.changes.ensure(s.key)
	c.Gone, c.Entry = false, true
}

// allocateVIP allocates the service's address and reports whether it has one now.
func (e *Engine) allocateVIP(s *service) bool {
	evicted, ok := e.index.vips.allocate(s.key)
	if !ok {
		e.withoutVIP[s] = struct{}{}
		return false
	}
	delete(e.withoutVIP, s)
	if evicted != (model.ServiceKey{}) {
		e.changes.ensure(evicted).Entry = true
	}
	return true
}

// Reusable allows reuse of the addresses that were released before the given time, which no running pod can have
// resolved. Pass the start of the oldest local attachment that can call mesh names, or the current time if there is none.
// Until Expire drops such addresses, they are reallocated only when no unused address is left.
func (e *Engine) Reusable(before time.Time) {
	if before.Equal(e.index.vips.reusable) {
		return
	}
	e.index.vips.reusable, e.index.vips.exhausted = before, false
	for s := range e.withoutVIP {
		e.markUnsettled(s)
	}
}

// dropReusable deletes the entries of forgotten services whose addresses may be reused, once per retention period. The
// first period after a restart gives Envoy time to ask for its names again.
func (e *Engine) dropReusable() {
	if e.now.Sub(e.droppedAt) < e.cfg.Retention {
		return
	}
	e.droppedAt = e.now
	for _, key := range e.index.vips.dropReusable(e.asked.hasFormer) {
		e.changes.ensure(key).Entry = true
	}
}

// forgetService deletes a service after it was removed from the route table.
func (e *Engine) forgetService(s *service) {
	s.known, s.flat = false, false
	if f := e.index.flats[s.key.Name]; f != nil && f.owner == s {
		f.owner = nil
		e.settleFlat(s.key.Name)
	}
	s.ports, s.closed, s.def, s.bare, s.retired, s.touched = nil, nil, port.Port{}, port.Port{}, nil, nil
	s.idleSince, s.overdue = time.Time{}, false
	e.order = nil
	e.index.vips.release(s.key, e.now)
	delete(e.idle, s)
	delete(e.withoutVIP, s)
	if s.recordCount == 0 {
		e.deleteService(s)
	} else {
		e.markUnsettled(s)
	}
	*e.changes.ensure(s.key) = Change{Service: s.key, Shape: true, Gone: true, Entry: true}
	for h := range e.withoutVIP {
		e.markUnsettled(h)
	}
}
