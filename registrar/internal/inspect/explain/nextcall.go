package explain

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// PodFlow holds a called pod's own latest calls to a port, not all of which have succeeded. The pods of one workload on
// one node share these counts.
type PodFlow struct {
	diagnosis.Flow

	Query Query `json:"query"`
}

// NextCall is the call that probably makes a called pod fail.
type NextCall struct {
	Query

	// Workload names the pods that fail. Cause and Advice concern the last call of the chain.
	Workload string `json:"workload"`
	Cause    string `json:"cause"`
	Advice   string `json:"advice"`
	// BriefCause is Cause without its minor details. It is empty if Cause cannot be shortened.
	BriefCause string `json:"briefCause,omitempty"`
	// GeneralAdvice is Advice without its command for one pod. It is empty if Advice has none.
	GeneralAdvice string `json:"-"`
}

const (
	nextCallStep = "next call"
	// maxNextCalls limits the further calls that one answer explains, because each takes several queries.
	maxNextCalls = 4
)

// Follower looks for the cause of an application's errors among its own calls. It serves one answer.
type Follower struct {
	// Collect returns the facts of a call, or false if they are not available.
	Collect func(Query) (Facts, bool)
	tried   []PodFlow
}

// Follow sets NextCall in the facts of the port or backend that fails, if one of its calls fits the errors and still fails.
func (w *Follower) Follow(f *Facts) {
	for len(w.tried) < maxNextCalls {
		failing, flow, kind := w.chooseCall(f.listSamples())
		if failing == nil {
			return
		}
		w.tried = append(w.tried, flow)
		if failing.NextCall = w.confirmCall(flow, kind); failing.NextCall != nil {
			return
		}
	}
}

// chooseCall returns the untried flow that the diagnosis blames first, and the facts that have its symptoms, or nil.
func (w *Follower) chooseCall(samples []sample) (*Facts, PodFlow, diagnosis.Kind) {
	var e diagnosis.Evidence
	total, worst := sumSamples(samples)
	suspects := map[diagnosis.Port][]PodFlow{}
	failing := map[diagnosis.Port]*Facts{}
	for i, s := range samples {
		flows := slices.DeleteFunc(s.listSuspectFlows(), func(p PodFlow) bool {
			return slices.ContainsFunc(w.tried, func(o PodFlow) bool { return o.Identity == p.Identity && o.Query.Call == p.Query.Call })
		})
		if port := (diagnosis.Port{Number: strconv.Itoa(i)}); len(flows) > 0 && s.isAmong(total) {
			suspects[port] = flows
			failing[port] = s.facts
			s.addEvidence(&e, port, flows)
		}
	}
	for _, row := range diagnosis.Diagnose(e) {
		for _, symptom := range row.Symptoms {
			i := slices.IndexFunc(suspects[symptom.Port], func(p PodFlow) bool { return p.Service == row.Port.Service && p.Port == row.Port.Number })
			// One backend's ordinary errors must not displace those of a backend that does worse.
			if i >= 0 && (row.Kind != diagnosis.Application || failing[symptom.Port] == worst.facts) {
				return failing[symptom.Port], suspects[symptom.Port][i], row.Kind
			}
		}
	}
	return nil, PodFlow{}, ""
}

// listSuspectFlows returns the flows of the pods that the log shows failing, or else of all called pods.
func (s sample) listSuspectFlows() (out []PodFlow) {
	for _, e := range s.facts.sortByFailures(newCallTarget(*s.facts).listDestinations()) {
		for _, p := range s.facts.PodFlows {
			if p.Query.Pod == e.Pod && (len(s.facts.FailedAt) == 0 || s.facts.FailedAt[e.address.Addr()] > 0) {
				out = append(out, p)
			}
		}
	}
	return out
}

// sortByFailures puts the endpoints with the most logged errors first.
func (f Facts) sortByFailures(endpoints []endpoint) []endpoint {
	return slices.SortedStableFunc(slices.Values(endpoints), func(a, b endpoint) int { return f.FailedAt[b.address.Addr()] - f.FailedAt[a.address.Addr()] })
}

// addEvidence adds the sample as the calls to a port, and the flows of the pods that serve it.
func (s sample) addEvidence(e *diagnosis.Evidence, port diagnosis.Port, flows []PodFlow) {
	var volumes []uint64
	for i, p := range flows {
		e.Backends = append(e.Backends, diagnosis.Backend{Port: port, Workload: p.Caller})
		volumes = append(volumes, p.CountAll())
		if p.Silent { // a denial looks like this in raw TCP, and confirmCall finds out whether it is one
			ports := []diagnosis.Port{{Service: p.Service, Number: p.Port}}
			e.Causes = append(e.Causes, diagnosis.Cause{Kind: diagnosis.Denied, Subject: p.Query.Call, Ports: ports, Callers: []string{p.Identity}})
		}
		if !slices.ContainsFunc(flows[:i], func(o PodFlow) bool { return o.Query.Node == p.Query.Node && o.Recent.Flow == p.Recent.Flow }) {
			e.Flows = append(e.Flows, p.Flow)
		}
	}
	// The pods' flows result from all their callers. A caller that sends few of their requests stands for the others.
	scale := max(slices.Min(volumes)/max(s.Calls, 1), 1)
	own := traffic.Recent{Port: port.Number, Calls: scale * s.Calls, Failed: scale * s.Failed, Failures: map[outcome.Failure]uint64{}}
	for failure, n := range s.Failures {
		own.Failures[failure] = scale * n
	}
	e.Flows = append(e.Flows, diagnosis.Flow{Recent: own, Age: max(s.facts.Time.Sub(s.Time), 0)})
}

// confirmCall explains a flow's call. It returns nil unless the call still fails in the way that the flow shows.
func (w *Follower) confirmCall(flow PodFlow, kind diagnosis.Kind) *NextCall {
	next, ok := w.Collect(flow.Query)
	if !ok {
		return nil
	}
	if n := len(next.Failures); n > 0 && kind == diagnosis.Denied { // a rule with paths needs the request
		next.Request = Request{Method: next.Failures[n-1].Method, Path: next.Failures[n-1].Path}
	}
	if kind == diagnosis.Application {
		w.Follow(&next)
	}
	var tr tracer
	tr.traceCall(next)
	lead, total := tr.summarize(next)
	out := &NextCall{Query: flow.Query, Workload: flow.Query.Pod, Advice: cmp.Or(lead.advice, lead.hint), GeneralAdvice: lead.generalAdvice}
	cause := lead.observation
	if flow.Caller == FormatAccount(flow.Identity) { // otherwise the name may cover versions with other identities
		out.Workload = flow.Caller
	}
	switch deeper := next.findNextCall(); {
	case deeper != nil:
		cause = deeper.getCause()
	case flow.Denied > 0 && lead.needsOtherNode:
		cause = newSentence("an access rule of " + flow.Service + " denies it")
	case kind == diagnosis.Denied && lead.result != denied, kind == diagnosis.Limited && lead.step != limitStep,
		!lead.fails() && total.Failed+total.Limited == 0, lead.needsNewCall:
		return nil
	case !lead.namesService(flow.Service, next):
		cause = cause.add(" (" + flow.Service + ":" + flow.Port + ")")
	}
	if out.Cause = cause.full; cause.brief != cause.full {
		out.BriefCause = cause.brief
	}
	return out
}

// namesService reports whether the observation names the called service, or a pod or route of it that is named after it.
func (f finding) namesService(service string, call Facts) bool {
	t := newCallTarget(call)
	names := []string{service, t.label, t.description, t.fullName, t.log.service, call.Call.Host}
	for _, destination := range call.ListDestinations() {
		to := newCallTarget(*destination)
		for _, e := range to.endpoints {
			if to.log.service == t.log.service && strings.HasPrefix(e.Pod, service+"-") {
				names = append(names, e.Pod)
			}
		}
	}
	if call.Routing != nil {
		for _, r := range call.Routing.Scope.Rules {
			if r.Route.Namespace+"/"+r.Route.Name == service {
				names = append(names, nameRule(r), r.Route.String())
			}
		}
	}
	return f.observation.mentions(names...)
}

func (c *NextCall) getCause() sentence {
	return sentence{full: c.Cause, brief: cmp.Or(c.BriefCause, c.Cause)}
}

// findNextCall returns the NextCall of the port or of one of its backends, or nil.
func (f *Facts) findNextCall() *NextCall {
	for _, s := range f.listSamples() {
		if s.facts.NextCall != nil {
			return s.facts.NextCall
		}
	}
	return nil
}

// describe returns a warning, because only timing links the two calls.
func (c *NextCall) describe() finding {
	if c == nil {
		return finding{}
	}
	s := finding{step: nextCallStep, text: c.Workload + " has an unsuccessful call too: run explain " + c.Pod + " " + c.Call}
	cause := c.getCause().prepend(c.Workload + " fails, probably because ")
	s = s.warn(cause.full, c.Advice)
	s.generalAdvice = c.GeneralAdvice
	if cause.full = cause.fit(maxObservationWords); len(strings.Fields(cause.full)) > maxObservationWords {
		return s.observe("%s fails, probably because of its calls to %s", c.Workload, c.Call)
	}
	return s.observeSentence(cause)
}
