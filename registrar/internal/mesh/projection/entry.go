package projection

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/authority"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Entry is the persisted state of one service. It keeps names, addresses and resource bytes stable across a
// restart, and lets an unfinished change resume.
type Entry struct {
	// Service is the key.
	Service model.ServiceKey
	// VIP4 and VIP6 are its virtual addresses; invalid if it has none.
	VIP4, VIP6 netip.Addr
	// ReleasedAt is when the service was forgotten; zero while it is known. For a
	// forgotten service only the addresses are saved, in case it is used again.
	ReleasedAt time.Time
	// Ports are the last known ports, so that a service without endpoints keeps them.
	Ports []port.Port
	// Default is the default port; one of Ports.
	Default uint16
	// Committed is the port of the cluster with the bare name, as sent or about to be sent to Envoy. Its number is
	// 0 if there is no such cluster.
	Committed port.Port
	// Flat is set if the clusters use the flat name.
	Flat bool
	// Step is the step of an unfinished change.
	Step Step
	// Accounts are the SPIFFE IDs that clusters accept while the service is known,
	// sorted.
	Accounts []string
	// Retired are cluster names that Envoy must not keep, sorted.
	Retired []string
	// Closed are the View's ClosedTCPPorts.
	Closed []uint16 `json:",omitempty"`
	// LastSeen is when the last endpoint was removed; zero while there is one.
	LastSeen time.Time
}

// Entry returns the state to persist for a service. If ok is false, the caller must delete the saved entry.
func (e *Engine) Entry(key model.ServiceKey) (entry Entry, ok bool) {
	e.settleServices()
	v4, v6 := e.index.vips.addrsOf(key)
	entry = Entry{Service: key, VIP4: v4, VIP6: v6}
	s := e.index.services[key]
	if s == nil || !s.known {
		entry.ReleasedAt, ok = e.index.vips.releasedAt(key)
		return entry, ok
	}
	entry.Ports, entry.Default = slices.Clone(s.ports), s.def.Number
	entry.Committed, entry.Flat, entry.Step = s.bare, s.flat, s.step
	entry.Accounts, entry.Retired = slices.Clone(s.accounts), slices.Clone(s.retired)
	entry.Closed, entry.LastSeen = slices.Clone(s.closed), s.idleSince
	return entry, true
}

// EntryError reports an unusable saved entry. New may succeed without that entry.
type EntryError struct {
	// Service is the entry's key.
	Service model.ServiceKey
	// Err is the reason that the entry is unusable.
	Err error
}

// Error names the service and the reason.
func (e *EntryError) Error() string {
	return fmt.Sprintf("projection: saved service %s: %v", e.Service, e.Err)
}

// Unwrap returns the reason.
func (e *EntryError) Unwrap() error { return e.Err }

// validate returns an error for an entry that this package cannot have written.
func (n Entry) validate() error {
	if len(n.Ports) == 0 {
		return fmt.Errorf("it has no ports")
	}
	if err := validatePorts(n.Ports, n.Default); err != nil {
		return err
	}
	switch {
	case n.Committed.Number != 0 && n.Committed.Protocol.Class() != port.ClassHTTP:
		return fmt.Errorf("committed port %d is not an HTTP port", n.Committed.Number)
	case n.Step > lastStep:
		return fmt.Errorf("step %d is unknown", n.Step)
	case n.Committed.Number == 0 && (n.Step == Splitting || n.Step == Moving || n.Step == Joining):
		return fmt.Errorf("it is %s without a committed port", n.Step)
	case n.Service.Peer != "" && (n.Flat || n.Step == Claiming):
		return fmt.Errorf("it belongs to another mesh and has a short hostname")
	case n.Service != n.Service.Whole() && (n.Flat || n.Step == Claiming):
		return fmt.Errorf("it belongs to a pod and has a short hostname")
	case !slices.IsSorted(n.Accounts) || !slices.IsSorted(n.Retired) || !slices.IsSorted(n.Closed):
		return fmt.Errorf("accounts, retired names or closed ports are not sorted")
	}
	return nil
}

// validatePorts returns an error unless the ports are ascending and include the default port.
func validatePorts(ports []port.Port, def uint16) error {
	hasDefault := false
	for i, p := range ports {
		if p.Number == 0 || i > 0 && ports[i-1].Number >= p.Number {
			return fmt.Errorf("ports are not ascending from 1 at %d", p.Number)
		}
		hasDefault = hasDefault || p.Number == def
	}
	if !hasDefault {
		return fmt.Errorf("default port %d is not among its ports", def)
	}
	return nil
}

// loadEntry restores a saved service, or the address of a forgotten one.
func (e *Engine) loadEntry(n Entry) error {
	if n.Service.Peer != "" {
		if err := e.cfg.validateHost(n.Service); err != nil {
			return err
		}
	} else if !validKey(n.Service) {
		return fmt.Errorf("it is not two DNS labels: its names could belong to another service")
	}
	hasVIP, err := e.index.vips.restore(n.Service, n.VIP4, n.ReleasedAt)
	if err != nil {
		return err
	}
	if !n.ReleasedAt.IsZero() {
		if !hasVIP {
			e.changes.ensure(n.Service).Entry = true // its address is outside the current range, so delete the entry
		}
		return nil
	}
	if err := n.validate(); err != nil {
		return err
	}
	s := e.index.ensureService(n.Service)
	if s.known {
		return fmt.Errorf("it is saved twice")
	}
	if other := e.index.hostOwner(s.longName); other != nil {
		return fmt.Errorf("its name belongs to %s too", other.key)
	}
	s.known = true
	s.ports, s.closed = slices.Clone(n.Ports), slices.Clone(n.Closed)
	protocol, _ := s.portProtocol(n.Default)
	s.def = port.Port{Number: n.Default, Protocol: protocol}
	s.bare, s.step = n.Committed, n.Step
	s.accounts, s.retired = slices.Compact(slices.Clone(n.Accounts)), slices.Compact(slices.Clone(n.Retired))
	s.idleSince = n.LastSeen
	if s.idleSince.IsZero() || s.idleSince.After(e.now) { // the clock was set back
		s.idleSince = e.now
	}
	e.idle[s] = struct{}{}
	if !hasVIP {
		e.withoutVIP[s] = struct{}{}
		e.changes.ensure(s.key).Entry = true
	}
	s.token = e.steps.nextToken()
	s.next = s.desiredBarePort()
	if err := e.index.loadFlat(s, n); err != nil {
		return err
	}
	e.index.unretireClusters(s)
	return nil
}

// validKey reports whether the key names a service in this mesh or one of its pods.
func validKey(k model.ServiceKey) bool {
	hostname, _ := strings.CutSuffix(k.Name, "."+k.Whole().Name)
	return authority.ValidLabel(hostname) && authority.ValidLabel(k.Whole().Name) && authority.ValidLabel(k.Namespace)
}

// markFlatNamesStale makes new owners take a flat name step by step if Envoy may still
// have clusters with that name from a saved service.
func (x *serviceIndex) markFlatNamesStale() {
	for _, s := range x.services {
		if s.flatName != "" && x.flats[s.key.Name] == nil {
			x.flats[s.key.Name] = &flatName{stale: true}
		}
	}
}

// loadFlat restores the service's claim to its flat name.
func (x *serviceIndex) loadFlat(s *service, n Entry) error {
	claims := n.Step == Claiming
	if !n.Flat && !claims {
		if n.Step == Releasing || n.Step == Renaming {
			return fmt.Errorf("it is %s without the short hostname", n.Step)
		}
		return nil
	}
	// A service whose namespace is no longer flat keeps the name until it is released.
	s.flat, s.flatName = n.Flat, n.Service.Name+"."+x.cfg.Domain
	f := x.flats[n.Service.Name]
	if f == nil {
		f = &flatName{}
		x.flats[n.Service.Name] = f
	}
	switch {
	case n.Flat && claims:
		return fmt.Errorf("it is %s with the short hostname", n.Step)
	case f.owner != nil || f.claimant != nil:
		return fmt.Errorf("its short hostname belongs to two services")
	case claims:
		f.claimant, f.stale = s, true
	default:
		f.owner = s
	}
	return nil
}
