package readiness

import (
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
)

// maxShortPolls is the number of short polls between two full polls of a settled pod.
const maxShortPolls = 19

// baseline is the part of a full poll's result that a short poll confirms: the application's ports, and one of the
// mesh's listeners. The other listeners are most of a full poll's lookups, and they all close when Envoy exits. The
// zero value allows no short poll.
type baseline struct {
	targets []netip.AddrPort
	// reached says which targets had a listener.
	reached []bool
	// pollsLeft is the number of short polls until the next full poll.
	pollsLeft int
}

// confirmBaseline makes a short poll, and reports whether it makes a full poll unnecessary.
func (p *pod) confirmBaseline() bool {
	b := &p.baseline
	if b.pollsLeft == 0 || p.spec.ServicePorts != nil && !slices.Equal(p.spec.ServicePorts(), p.servicePorts) {
		return false
	}
	b.pollsLeft--
	found, err := p.table.Lookup(b.targets)
	return err == nil && slices.EqualFunc(b.targets, b.reached, func(at netip.AddrPort, reached bool) bool { return found.Reaches(at) == reached })
}

// isSettled reports whether the pod is polled at slowInterval, and only a change of its listeners can change its state.
// That excludes ports that are held back, flap or await a decision, and results to which a dump has contributed.
func (p *pod) isSettled(now time.Time) bool {
	for _, f := range p.flaps {
		if f.isFlapping(now) {
			return false
		}
	}
	return !now.Before(p.schedule.warmUntil) && !now.Before(p.dumpAt) && p.hasExpectedListeners()
}

// buildBaseline returns the baseline for the last full poll.
func (p *pod) buildBaseline() baseline {
	b := baseline{targets: slices.DeleteFunc(slices.Collect(maps.Keys(p.reached)), p.canSkip), pollsLeft: maxShortPolls}
	for _, at := range b.targets {
		b.reached = append(b.reached, p.reached[at])
	}
	return b
}

// canSkip reports whether a short poll omits an address.
func (p *pod) canSkip(at netip.AddrPort) bool {
	switch number := at.Port(); {
	case number == p.spec.sentinelPort() || slices.Contains(p.spec.Ports, number) || slices.Contains(p.servicePorts, number):
		return false
	case number == port.ServicesMarked:
		return p.last.MarkedPortUsed // the application may take the port while it is free
	default:
		return true
	}
}

// sentinelPort returns the listener whose loss reveals Envoy's exit. It prefers the one on which the pod's published
// health depends.
func (s Spec) sentinelPort() uint16 {
	switch {
	case s.Inbound:
		return inboundPort
	case s.Unnamed:
		return port.ServicesHTTP
	default:
		return outboundHTTPPort
	}
}
