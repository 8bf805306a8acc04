package projection

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Change describes what differs in one service since the last TakeDirty.
type Change struct {
	// Service is the key of the service.
	Service model.ServiceKey
	// Shape is set if the names, ports, virtual hosts, address, step or retired names changed. The caller must
	// rebuild the route table and send Envoy every cluster in the View that it subscribes to, regardless of earlier
	// responses, because Envoy never re-requests a refused name. The caller must also Resolve again every other
	// name whose Answer belonged to this service, because it may now map to a different cluster or to none.
	Shape bool
	// Clusters is set if the bytes of at least one cluster changed. This can happen without Shape, for example when
	// an identity is added.
	Clusters bool
	// Endpoints is set if the load assignments of Ports may have changed.
	Endpoints bool
	// Ports are the ports whose endpoints may have changed, ascending. The cluster with the bare name uses the
	// endpoints of port View.Committed.
	Ports []uint16
	// Gone is set if the service was forgotten, so Engine.Shape no longer returns it.
	Gone bool
	// Entry is set if the result of Engine.Entry changed. Save it before sending any part of this Change to Envoy,
	// because a restart resumes from the saved step.
	Entry bool
	// Resolvable are names that now belong to this service but last resolved to a tombstone or to another service,
	// including refused subsets that now match a pod. The caller must Resolve them again. They are sorted and
	// spelled as Envoy requested them.
	Resolvable []string
}

// TakeDirty applies all changes and returns what differs since the last call,
// ordered by service. It returns nothing before the first Synced.
func (e *Engine) TakeDirty() []Change {
	if !e.synced {
		return nil
	}
	e.settleServices()
	e.asked.recheck(e.changes)
	out := make([]Change, 0, len(e.changes))
	for key, c := range e.changes {
		if s := e.index.services[key]; s != nil && s.known && len(s.touched) > 0 {
			c.Endpoints, c.Ports = true, s.touched
			s.touched = nil
			e.asked.recheckRefusedSubsets(s, c)
		}
		out = append(out, *c)
	}
	clear(e.changes)
	slices.SortFunc(out, func(a, b Change) int { return a.Service.Compare(b.Service) })
	return out
}

// isEmpty reports whether c has no flags; Ports and Resolvable are filled in later.
func (c *Change) isEmpty() bool { return !c.Shape && !c.Clusters && !c.Gone && !c.Entry }

// changeSet holds the pending Change of each service until TakeDirty returns it.
type changeSet map[model.ServiceKey]*Change

// ensure returns the pending Change of a service and creates it if necessary.
func (cs changeSet) ensure(key model.ServiceKey) *Change {
	c, ok := cs[key]
	if !ok {
		c = &Change{Service: key}
		cs[key] = c
	}
	return c
}
