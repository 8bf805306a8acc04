package console

import (
	"cmp"
	"math"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// strayPrefix sorts the names that belong to no service last, because an application can invent any number of them.
const strayPrefix = "~"

// countSeconds turns rates into counts. The nodes' rates cover different times, and an hour keeps rounding errors small.
const countSeconds = 3600

func countAtRate(rate float64) uint64 { return uint64(math.Round(rate * countSeconds)) }

// collectEvidence returns the calls of the last minute, and the configuration that may explain them.
func (v *view) collectEvidence() (out diagnosis.Evidence) {
	out.IsUntimed = true
	for _, e := range v.sortedEdges {
		out.Add(v.collectCalls(e))
	}
	// A fault's row is named after the first port that leads to its pod, which should be a port that is called.
	ports := v.listPorts()
	slices.SortStableFunc(ports, func(a, b *portView) int { return min(b.Callers, 1) - min(a.Callers, 1) })
	for _, p := range ports {
		port := diagnosis.Port{Service: p.Service, Number: p.Port}
		addCause := func(kind diagnosis.Kind, subject string, severity diagnosis.Severity) {
			out.Causes = append(out.Causes, diagnosis.Cause{
				Severity: severity, Kind: kind, Subject: subject, Ports: []diagnosis.Port{port},
				Delays: kind == diagnosis.Fault && slices.ContainsFunc(p.faults, func(f podFault) bool { return f.Delay > 0 }),
			})
		}
		if len(p.faults) > 0 {
			addCause(diagnosis.Fault, p.faults[0].formatSubject(), diagnosis.Warning)
		}
		if p.Pods > 0 && p.Readiness() == failing.String() {
			addCause(diagnosis.Kind(outcome.NoReadyPod), p.Target(), diagnosis.Outage)
		}
		var mayStop []diagnosis.Kind
		if !p.hasKnownSettings() {
			mayStop = []diagnosis.Kind{diagnosis.Limited, diagnosis.Fault}
		} else if p.PodSettings.HasKey(annotation.KeyRateLimit) {
			mayStop = []diagnosis.Kind{diagnosis.Limited}
		}
		for _, name := range append(v.names.ListWorkloads(p.Service), p.Service) {
			out.Backends = append(out.Backends, diagnosis.Backend{Port: port, Workload: name, MayStop: mayStop})
		}
	}
	return out
}

// collectCalls returns an edge's calls, and the access rule that may still refuse them.
func (v *view) collectCalls(e *edge) (out diagnosis.Evidence) {
	flow := traffic.Flow{Caller: e.Caller, Service: e.Service, Port: e.Port}
	if e.Stray {
		flow.Service = strayPrefix + e.Service
	}
	calls := diagnosis.Flow{Flow: flow, Failures: map[outcome.Failure]uint64{}, Forwarded: countAtRate(e.Calls.ForwardedRate())}
	for _, f := range e.Calls.Failures() {
		if !f.IsFromApplication() && f != outcome.InjectedFault && f != outcome.NoMatchingRule && e.Calls.FailureRate(f) >= e.Rate()+e.Calls.ForwardedRate() {
			calls.Verdicts = map[diagnosis.Kind]diagnosis.Verdict{diagnosis.Kind(f): {Severity: diagnosis.Outage}}
		}
		calls.Failures[f] = countAtRate(e.Calls.FailureRate(f))
		calls.Failed += calls.Failures[f]
	}
	calls.Calls = max(calls.Failed, countAtRate(e.Rate()-e.RefusedRate()))
	calls.Steady = e.Calls.Steady
	for _, share := range calls.Steady.ListMissing(calls.Failures) {
		if calls.HasSuccess() {
			calls.Failures[share.Failure] = min(uint64(share.Value*float64(calls.Calls)), calls.Calls-calls.Failed)
			calls.Failed += calls.Failures[share.Failure]
		}
	}
	out.Flows = []diagnosis.Flow{calls}
	isDenied := e.Rejected > 0
	for _, r := range e.Refusals {
		refusal := traffic.Recent{Flow: flow, Denied: countAtRate(r.PerSecond), Denial: describeReason(r.Reason)}
		switch r.Reason {
		case outcome.ReasonNotAllowed:
			refusal.Denial = r.Reason
			isDenied = isDenied || r.PerSecond > 0
		case outcome.ReasonRateLimited:
			refusal = traffic.Recent{Flow: flow, Limited: refusal.Denied}
		}
		out.Flows = append(out.Flows, diagnosis.Flow{Recent: refusal})
	}
	if p := cmp.Or(v.findPort(e), &portView{}); isDenied && !p.admitsAll(v.names.ListIdentities(e.Caller)) {
		c := diagnosis.Cause{
			Kind: diagnosis.Denied, Subject: e.Target(), Ports: []diagnosis.Port{{Service: flow.Service, Number: e.Port}}, Callers: []string{e.Caller},
			Severity: diagnosis.Note,
		}
		if e.Rejected > p.Recent { // these connections have no rate
			c.Severity = diagnosis.Warning
		}
		out.Causes = []diagnosis.Cause{c}
	}
	return out
}
