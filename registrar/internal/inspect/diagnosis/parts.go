package diagnosis

import (
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// part counts the calls of a flow that one kind of cause has affected.
type part struct {
	kind    Kind
	failure outcome.Failure
	count   uint64
}

// ClassifyFailure returns the kind of cause that a failure indicates.
func ClassifyFailure(failure outcome.Failure) Kind {
	switch {
	case failure.IsFromApplication():
		return Application
	case failure == outcome.InjectedFault:
		return Fault
	}
	return Kind(failure)
}

// ClassifyDenial returns the kind of a flow's denied calls.
func ClassifyDenial(r traffic.Recent) Kind {
	if r.Denial == "" || r.Denial == outcome.ReasonNotAllowed {
		return Denied
	}
	return Kind(r.Denial)
}

// ListKinds returns the kinds of the flow's unsuccessful calls, as far as no Cause explains them.
func (f Flow) ListKinds() (kinds []Kind) {
	for _, p := range listParts(f, nil) {
		kinds = append(kinds, p.kind)
	}
	return kinds
}

// listParts divides a flow's unsuccessful calls by their cause. causes holds the entries of the flow's port.
func listParts(f Flow, causes []*entry) []part {
	isRefused := slices.ContainsFunc(causes, func(e *entry) bool { return e.Cause.refuses(f) })
	isDelayed := slices.ContainsFunc(causes, func(e *entry) bool { return e.Cause.Delays })
	parts := []part{{kind: ClassifyDenial(f.Recent), count: f.Denied}, {kind: Limited, count: f.Limited}, {kind: Waiting, count: f.Delayed}}
	if isRefused && f.Silent {
		parts = append(parts, part{kind: Denied, count: f.Calls - min(f.Failed, f.Calls)})
	}
	for _, failure := range traffic.SortByCount(f.Failures) {
		p := part{kind: ClassifyFailure(failure), failure: failure, count: f.Failures[failure]}
		switch {
		case f.Verdicts[p.kind].Severity == Ended: // a current cause does not explain them
		case isRefused && f.Plaintext && failure == outcome.PodNotReached:
			p.kind = Denied
		case isDelayed && (failure == outcome.Timeout || failure == outcome.NoResponse):
			p.kind = Fault
		}
		parts = append(parts, p)
	}
	return slices.DeleteFunc(parts, func(p part) bool { return p.count == 0 })
}

// refuses reports whether the cause is an access rule that refuses the flow's caller.
func (c *Cause) refuses(f Flow) bool {
	if f.Plaintext {
		// A registrar of v0.6.0 does not send RefusesPlaintext.
		return c.RefusesPlaintext || slices.ContainsFunc(c.Callers, func(caller string) bool { return strings.HasSuffix(caller, InPlaintext) })
	}
	return slices.Contains(c.Callers, f.Identity)
}
