package check

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// checkRoutes never fails, because a bad route affects only the calls that its author chose.
func checkRoutes(f NodeFacts) *Result {
	if len(f.Status.Routes) == 0 {
		return nil
	}
	out, applied := &Result{Warnings: listRouteGaps(f.RouteAccess), RouteAccess: f.RouteAccess}, map[string]bool{}
	var notes []string
	for _, p := range f.Status.Routes {
		out.Warnings = append(out.Warnings, listFindings(p.Warnings...)...)
		notes = append(notes, p.Notes...)
		for _, r := range p.Rules {
			applied[r.Route] = true
		}
	}
	// A route with several parents has the same backends for each of them.
	out.Warnings = limitLines(sortFindings(out.Warnings))
	for _, message := range sortDistinct(notes) {
		out.Notes = append(out.Notes, status.Note{Text: message})
	}
	out.Notes = limitNotes(out.Notes)
	if len(out.Warnings) == 0 {
		out.Found = text.FormatCount(len(applied), "route") + " in effect"
	}
	return out
}

// mergeRoutes keeps the longest result, because the nodes differ only in their RouteAccess, and while a change spreads.
func mergeRoutes(results []Result, nodes int) Result {
	out := slices.MaxFunc(results, func(a, b Result) int { return len(a.Notes) - len(b.Notes) })
	var facts []RouteAccess
	for _, r := range results {
		facts = append(facts, r.RouteAccess...)
	}
	out.RouteAccess = nil
	out.Warnings = sortFindings(slices.Concat(mergeFindings(results, nodes).Warnings, limitLines(listRouteGaps(facts)), limitLines(listLostSettings(facts))))
	if len(out.Warnings) > 0 {
		out.Found = ""
	}
	return out
}

func describeRejectedRoutes(parents []status.RouteParent) (findings []Finding) {
	for _, p := range parents {
		if p.Rejection != "" {
			cause, fix := p.ExplainRejection()
			findings = append(findings, Finding{Cause: cause, Detail: p.Rejection, Fix: fix})
		}
	}
	return limitLines(findings)
}
