package console

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// maxChain limits the search for the cause of slowness, whose cost would otherwise grow with the square of the slow ports.
const maxChain = 16

// Target returns the port with its service.
func (p *portView) Target() string { return p.Service + ":" + p.Port }

// findPort returns the port that an edge calls, or nil.
func (v *view) findPort(e *edge) *portView {
	if e.Stray {
		return nil
	}
	return v.services[e.Service].byPort[e.Port]
}

// findAwaited returns the port for which a port most likely waits, or nil. That is the slowest port that its pods call, among
// those that have slowed down too. If the port is not known to have slowed down, those that take about as long as it count.
func (v *view) findAwaited(p *portView) (awaited *portView) {
	for _, name := range append(v.names.ListWorkloads(p.Service), p.Service) { // a Kubernetes Service's pods may call under another name
		caller := v.services[v.findPage(name)]
		if caller == nil {
			continue
		}
		for _, e := range caller.Calls {
			waits := e.IsSlow
			if p95 := e.Calls.P95(); !p.IsSlow {
				waits = p95 >= max(p.P95()/2, slowIncrease) && p95 <= 2*p.P95()
			}
			if next := v.findPort(e); waits && next.Service != p.Service && (awaited == nil || next.P95() > awaited.P95()) {
				awaited = next
			}
		}
	}
	return awaited
}

// findDeepest returns the last port in the chain for which a port waits. It returns nil if there is none, or if the chain
// has no end to blame, as in a loop.
func (v *view) findDeepest(p *portView) (deepest *portView) {
	for range maxChain {
		if p.isDelayed() {
			return deepest
		}
		if p = v.findAwaited(p); p == nil {
			return deepest
		}
		deepest = p
	}
	return nil
}

// isDelayed reports whether an injected delay is long enough to explain the port's latency.
func (p *portView) isDelayed() bool {
	return slices.ContainsFunc(p.faults, func(f podFault) bool { return reading.ExplainsLatency(f.Fault, p.P95()) })
}

// addSlowPorts adds a row for each slow port at the end of a chain. The ports that wait for it are a detail of that row, or of
// the row of its fault or its slow pod.
func (v *view) addSlowPorts(usual baselines) {
	waiters, services := map[*portView][]string{}, map[*portView][]string{}
	var causes []*portView
	for _, p := range v.listPorts() {
		switch d := v.findDeepest(p); {
		case d != nil && (p.IsSlow || d.isDelayed()):
			waiters[d] = append(waiters[d], p.Target())
			services[d] = append(services[d], p.Service)
		case p.IsSlow || p.isDelayed():
			causes = append(causes, p)
		}
	}
	for _, p := range causes {
		b := usual[p.Target()]
		a := v.newPortAttention(p, slow, "slow", fmt.Sprintf("p95 rose from %s to %s, %s", formatSeconds(b.usual), formatSeconds(p.P95()), formatAge(b.slowSince)))
		a.Figure, a.Unit, a.services = formatSeconds(p.P95()), "p95", append(services[p], p.Service)
		if len(waiters[p]) > 0 {
			a.Details = []string{"Probably slows down " + text.JoinNames(waiters[p])}
		}
		if i := slices.IndexFunc(v.attention, func(pod attention) bool { return pod.port == p && pod.State == slow }); i >= 0 && !p.isDelayed() {
			pod := &v.attention[i]
			pod.Details = slices.Concat(pod.Details, []string{"The port's " + a.Cause}, a.Details)
			pod.services = append(pod.services, a.services...)
			continue
		}
		v.addUnlessExplained(a, p.isDelayed(), a.Details...)
	}
}
