package projection

import (
	"slices"
	"strings"
)

// flatName is the state of a one-label name. It should belong to the known service in the first listed flat
// namespace that has a service with that name. When that changes, the name moves in steps (see Step), because Envoy
// has clusters with that name. Requests to it are refused during the handover.
type flatName struct {
	// wantedOwner is the service that should own it, as of the last settle.
	wantedOwner *service
	// owner is the service whose clusters have the flat name; its flat field is set.
	owner *service
	// claimant is the service in step Claiming.
	claimant *service
	// stale is set if Envoy may still have a previous owner's clusters. A new owner must then claim the name step
	// by step, even if it is currently unowned.
	stale bool
}

// settleFlat moves a flat name toward its wanted owner, as far as the current steps allow.
func (e *Engine) settleFlat(name string) {
	f := e.index.flats[name]
	wantedOwner := e.index.wantedFlatOwner(name)
	if f == nil {
		if wantedOwner == nil {
			return
		}
		f = &flatName{}
		e.index.flats[name] = f
	}
	if wantedOwner != f.wantedOwner {
		for _, s := range []*service{f.wantedOwner, wantedOwner} {
			if s != nil && s.known {
				e.changes.ensure(s.key).Shape = true // its spellings
			}
		}
		f.wantedOwner = wantedOwner
	}
	if f.claimant != nil && f.claimant != wantedOwner {
		e.steps.beginStep(f.claimant, Settled)
		e.markUnsettled(f.claimant)
		f.claimant = nil
	}
	switch {
	case f.owner != nil && f.owner != wantedOwner:
		if f.owner.step == Settled {
			e.steps.beginStep(f.owner, Releasing)
		}
	case f.owner != nil || f.claimant != nil:
	case wantedOwner == nil:
		if !f.stale {
			delete(e.index.flats, name)
		}
	case wantedOwner.isNew && !f.stale:
		wantedOwner.flat, f.owner = true, wantedOwner
	case wantedOwner.step == Settled && !wantedOwner.isNew:
		f.claimant, f.stale = wantedOwner, true
		e.steps.beginStep(wantedOwner, Claiming)
	case wantedOwner.isNew:
		// It is settled first under its long name.
		e.markUnsettled(wantedOwner)
	}
}

// finishReleasing completes Releasing, once no route refers to the flat-named clusters. Any that Envoy still has
// become tombstones when they are resolved again.
func (m *stepMachine) finishReleasing(s *service) {
	f := m.index.flats[s.key.Name]
	f.owner, f.stale = nil, true
	s.flat = false
	// The next owner decides which clusters with the flat name are retired.
	s.retired = slices.DeleteFunc(s.retired, func(name string) bool {
		host, _, _ := strings.Cut(name, ":")
		return host == s.flatName
	})
	s.touchAll()
	m.finishChange(s)
}

// finishClaiming completes Claiming, once all flat-named clusters in Envoy are tombstones.
func (m *stepMachine) finishClaiming(s *service) {
	f := m.index.flats[s.key.Name]
	f.owner, f.claimant, f.stale = s, nil, false
	s.flat = true
	s.touchAll()
	m.beginStep(s, Renaming)
}

// finishRenaming completes Renaming, once no route refers to the clusters with the long name.
func (m *stepMachine) finishRenaming(s *service) {
	old := s.clustersOf(s.longName)
	m.finishChange(s)
	for _, d := range old {
		s.retireCluster(d.name)
	}
}

// touchAll marks all ports, because their endpoints now belong to clusters
// with other names.
func (s *service) touchAll() {
	for _, p := range s.ports {
		s.touched.add(p.Number)
	}
}

// refusesFlat reports whether the service's virtual hosts have to refuse the flat name.
func (s *service) refusesFlat() bool { return s.step == Releasing || s.step == Claiming }

// flatNamesOf returns the flat names of the services.
func flatNamesOf(services []*service) map[string]struct{} {
	names := map[string]struct{}{}
	for _, s := range services {
		if s.flatName != "" {
			names[s.key.Name] = struct{}{}
		}
	}
	return names
}
