package readiness

import (
	"log/slog"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/host/listen"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// reportInterval is the minimum time between two reports that do not affect traffic (misbound ports and read errors),
// and between two table dumps that search for misbound ports.
const reportInterval = time.Second

// notQueued is the queue index of a pod that is being polled or was forgotten.
const notQueued = -1

// pod is one watched attachment.
type pod struct {
	key  model.AttachmentKey
	spec Spec
	box  *mailbox
	// expected are the ports that listen when all is well.
	expected []uint16
	// primaryAddrs are looked up at each full poll: the mesh's ports, and the pod's ports on its primary address.
	primaryAddrs []netip.AddrPort

	// Guarded by Watcher.mu.
	due   time.Time
	index int // in the queue, or notQueued
	gone  bool

	// mu guards the rest; it is held while the table is read.
	mu    sync.Mutex
	table Table // nil after close, or after an error until it is reopened
	// closed is true once the namespace must not be opened again.
	closed   bool
	schedule schedule
	dampers  map[uint16]*damper
	hops     hops
	// flaps holds the addresses that are watched for State.Closed.
	flaps     map[netip.AddrPort]flapDetector
	misbound  []Misbound // from the last dump
	listeners string     // from the last dump
	dumpAt    time.Time  // when the table may be dumped again
	// servicePorts is the result of Spec.ServicePorts at the last full poll.
	servicePorts []uint16
	// reached holds the addresses that the last full poll looked up, and whether they had a listener.
	reached  map[netip.AddrPort]bool
	baseline baseline
	last     State
	reported time.Time // when last was put in the mailbox; zero before the first
}

// newPod returns a pod that is due for a poll immediately. The pod owns table.
func newPod(key model.AttachmentKey, spec Spec, table Table, fn func(State)) *pod {
	spec.Ports = slices.Clone(spec.Ports)
	slices.Sort(spec.Ports)
	spec.Ports = slices.Compact(spec.Ports)
	now := time.Now()
	p := &pod{
		key: key, spec: spec, box: newMailbox(fn),
		expected: spec.expectedPorts(),
		due:      now, index: notQueued,
		table: table, schedule: newSchedule(now), dampers: map[uint16]*damper{}, hops: newHops(spec),
		reached: map[netip.AddrPort]bool{},
	}
	p.dampers[inboundPort] = &damper{}
	for _, a := range spec.Addresses {
		p.primaryAddrs = append(p.primaryAddrs, netip.AddrPortFrom(a, inboundPort))
	}
	for _, port := range []uint16{outboundHTTPPort, outboundTCPPort} {
		p.dampers[port] = &damper{}
		p.primaryAddrs = append(p.primaryAddrs, netip.AddrPortFrom(outboundAddr(), port))
	}
	for _, port := range spec.Ports {
		p.dampers[port] = &damper{}
		if len(spec.Addresses) > 0 {
			p.primaryAddrs = append(p.primaryAddrs, netip.AddrPortFrom(spec.Addresses[0], port))
		}
	}
	return p
}

// poll reads the table once, reports the state if it has changed, and returns when to poll next.
// It holds mu while it reports, so that concurrent polls report in order.
func (p *pod) poll(w *Watcher) (next time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	if p.closed {
		return now
	}
	if p.confirmBaseline() {
		cost := time.Since(now)
		w.metrics.observePoll(cost, nil)
		return p.schedule.nextPoll(now, cost)
	}
	p.baseline = baseline{}
	state, err := p.readState(w, now)
	cost := time.Since(now)
	w.metrics.observePoll(cost, err)
	if err != nil {
		p.closeTable(w.log)
		state = p.last
		state.Err = err
	}
	first := p.reported.IsZero()
	urgent := first || !state.sameListeners(p.last)
	if urgent && !first {
		p.schedule.markChanged(now)
	}
	if urgent || !state.Equal(p.last) && now.Sub(p.reported) >= reportInterval {
		if err != nil && p.last.Err == nil {
			w.log.Warn("cannot read a pod's listen table; keeping its last state", "attachment", p.key.String(), "error", err)
		}
		p.last, p.reported = state, now
		w.metrics.changes.Inc()
		p.box.put(state, &w.deliveries)
	}
	if first && p.isEstablished(now) {
		p.schedule = schedule{}
	}
	if p.isSettled(now) && state.Equal(p.last) {
		p.baseline = p.buildBaseline()
	}
	return p.schedule.nextPoll(now, cost)
}

// isEstablished reports whether the pod is past its start and all its ports were listening at the last poll. Such a
// pod needs no frequent polls, which would otherwise dominate the cost of restarting the registrar on a full node. The
// caller holds mu.
func (p *pod) isEstablished(now time.Time) bool {
	return !p.spec.Since.IsZero() && now.Sub(p.spec.Since) >= warmDuration && p.hasExpectedListeners() && len(p.last.Closed) == 0
}

// hasExpectedListeners reports whether the last reported state has the mesh's listeners and all of Spec.Ports.
func (p *pod) hasExpectedListeners() bool {
	s := p.last
	return s.Err == nil && (s.Inbound || !p.spec.Inbound) && (s.OutboundHTTP && s.OutboundTCP || p.spec.Unnamed) &&
		len(s.Listening) == len(p.spec.Ports) && (p.spec.ServicePorts == nil || s.hasServiceListeners())
}

// readState looks up the pod's listeners, decides where its ports are dialed, and passes the result through the
// dampers. Dumping the whole table gets more expensive with the number of pods, so it does that only while a port is
// missing, to find misbound ports.
func (p *pod) readState(w *Watcher, now time.Time) (State, error) {
	if err := p.reopenTable(w); err != nil {
		return State{}, err
	}
	clear(p.reached)
	found, err := p.lookup(p.primaryAddrs)
	if err != nil {
		return State{}, err
	}
	seen := locatePorts(found, p.spec)
	services, err := p.readServicePorts(now)
	if err != nil {
		return State{}, err
	}
	if others := p.listFallbackAddrs(seen); len(others) > 0 {
		more, err := p.lookup(others)
		if err != nil {
			return State{}, err
		}
		seen.mergeFrom(locatePorts(more, p.spec))
	}
	described := ""
	if !seen.hasAll(p.expected) && !now.Before(p.dumpAt) {
		dump, err := p.table.Read()
		if err != nil {
			return State{}, err
		}
		// A dump of a changing table may miss a socket (see listen.Table.Read), so it can only add to the lookup's
		// result.
		dumped := locatePorts(dump, p.spec)
		seen.mergeFrom(dumped)
		p.misbound, p.dumpAt = findMisbound(dump, seen, p.spec.Ports), now.Add(reportInterval)
		if maps.Equal(dumped, seen) {
			described = dump.Describe(p.spec.Addresses...)
		}
	}
	state := p.buildState(seen, described, now)
	state.ServiceListeners, state.Closed, state.AssumesOpen = services.ServiceListeners, services.Closed, services.AssumesOpen
	state.MarkedPortUsed = services.MarkedPortUsed
	return state, nil
}

// lookup looks up addresses for a full poll, and keeps the results for the baseline.
func (p *pod) lookup(targets []netip.AddrPort) (listen.Snapshot, error) {
	found, err := p.table.Lookup(targets)
	for _, at := range targets {
		p.reached[at] = found.Reaches(at)
	}
	return found, err
}

// listFallbackAddrs returns the other addresses to try for ports that do not listen on the pod's primary address. It
// omits loopback for a port that has ever listened on one of the pod's addresses.
func (p *pod) listFallbackAddrs(seen observation) []netip.AddrPort {
	var out []netip.AddrPort
	for _, port := range p.spec.Ports {
		if seen[port]&podAddress != 0 {
			continue
		}
		for i, a := range p.spec.Addresses {
			if i > 0 {
				out = append(out, netip.AddrPortFrom(a, port))
			}
		}
		if p.hops.decided[port] == model.HopOwn {
			continue
		}
		for _, path := range model.LoopbackPaths(p.spec.Addresses) {
			out = append(out, netip.AddrPortFrom(path.To, port))
		}
	}
	return out
}

// buildState returns the state to report for what was seen. described is the new value for State.Listeners, or "" if
// the table was not dumped.
func (p *pod) buildState(seen observation, described string, now time.Time) State {
	damped := func(port uint16, there bool) bool { return p.dampers[port].update(there, now) }
	mesh := func(port uint16) bool { return damped(port, seen[port] != 0) }
	s := State{Inbound: mesh(inboundPort), OutboundHTTP: mesh(outboundHTTPPort), OutboundTCP: mesh(outboundTCPPort)}
	unreached, anyUnreached, anyHeldBack := map[uint16]bool{}, false, false
	for _, port := range p.spec.Ports {
		there := p.hops.update(port, seen[port], now)
		if damped(port, there) {
			s.Listening = append(s.Listening, port)
		}
		unreached[port] = !there && !p.hops.awaitsDecision(port, seen[port])
		anyUnreached = anyUnreached || unreached[port]
		anyHeldBack = anyHeldBack || there && !slices.Contains(s.Listening, port)
	}
	// The text stays the same while a flapping port is held back, so that it causes no additional reports.
	if described != "" && !anyHeldBack {
		p.listeners = described
	}
	if anyUnreached || anyHeldBack {
		s.Listeners = p.listeners
	}
	p.hops.inherited = false
	s.Hops = p.hops.decided
	for _, m := range p.misbound {
		if unreached[m.Port] {
			s.Misbound = append(s.Misbound, m)
		}
	}
	return s
}

// reopenTable opens the table again after an error.
func (p *pod) reopenTable(w *Watcher) error {
	if p.table != nil {
		return nil
	}
	table, err := w.cfg.Open(p.spec.Netns, p.spec.Interface)
	if err != nil {
		return err // table may hold a nil pointer, which is not a nil Table
	}
	p.table = table
	return nil
}

// close releases the namespace permanently.
func (p *pod) close(log *slog.Logger) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = true
	p.closeTable(log)
}

func (p *pod) closeTable(log *slog.Logger) {
	if p.table == nil {
		return
	}
	if err := p.table.Close(); err != nil {
		log.Warn("cannot close a pod's listen table; its network namespace may leak", "attachment", p.key.String(), "error", err)
	}
	p.table = nil
}
