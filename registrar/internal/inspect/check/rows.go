package check

import (
	"cmp"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// rowKey identifies the calls of a row. A row with a cause has no port.
type rowKey struct {
	kind diagnosis.Kind
	port diagnosis.Port
}

// addRows diagnoses the evidence of all results together, in a mesh with the given number of nodes. A row with a cause becomes
// a finding of the check that has found the cause. Any other row becomes a finding of each node that has counted such calls.
func addRows(results []Result, nodes int) []Result {
	owners := indexOwners(results)
	rows := diagnosis.Diagnose(mergeEvidence(results, nodes))
	suggestAdmissions(rows, results)
	for rank, row := range rows {
		finding := describeRow(row)
		finding.Rank = rank + 1
		key := rowKey{kind: row.Kind}
		if row.Cause == nil {
			key.port = row.Port
		}
		for _, i := range owners[key] {
			if row.Severity >= diagnosis.Warning {
				results[i].add(row.Severity == diagnosis.Outage, finding)
			} else {
				results[i].Notes = append(results[i].Notes, finding.toNote())
			}
		}
	}
	for i, r := range results {
		if r.Evidence != nil {
			results[i] = r.completeRows()
		}
	}
	return results
}

// indexOwners returns the indexes of the results that have evidence for each row.
func indexOwners(results []Result) map[rowKey][]int {
	owners := map[rowKey][]int{}
	for i, r := range results {
		if r.Evidence == nil {
			continue
		}
		for _, c := range r.Evidence.Causes {
			owners[rowKey{kind: c.Kind}] = []int{i}
		}
		for _, f := range r.Evidence.Flows {
			for _, kind := range f.ListKinds() {
				if key := (rowKey{kind, findPort(f.Recent)}); len(owners[key]) == 0 || owners[key][len(owners[key])-1] != i {
					owners[key] = append(owners[key], i)
				}
			}
		}
	}
	return owners
}

// mergeEvidence adds up the results' evidence. If a node's evidence is missing, its pods may stop calls that the others admit.
func mergeEvidence(results []Result, nodes int) (all diagnosis.Evidence) {
	var flows [][]diagnosis.Flow // by node
	for _, r := range results {
		if e := r.Evidence; e != nil {
			all.Add(diagnosis.Evidence{Backends: e.Backends, Causes: e.Causes})
			if r.nameOnNode() == callsID {
				flows = append(flows, e.Flows)
			}
		}
	}
	all.Flows = slices.Concat(flows...) // they are too many to grow a slice by appending
	if len(flows) < nodes {
		for i := range all.Backends {
			all.Backends[i].MayStop = []diagnosis.Kind{diagnosis.Denied, diagnosis.Limited, diagnosis.Fault}
		}
	}
	return all
}

func (c Result) completeRows() Result {
	c.Problems, c.Warnings, c.Notes = limitLines(c.Problems), limitLines(c.Warnings), limitNotes(c.Notes)
	if c.nameOnNode() == callsID && c.Health() == Healthy {
		c.Found = summarizeCalls(c.Evidence.Flows)
	}
	return c
}

// removeRows undoes a node's addRows, so that the evidence of all nodes can replace its findings.
func (c Result) removeRows() Result {
	if c.Evidence == nil {
		return c
	}
	isRow := func(f Finding) bool { return f.Rank > 0 || f.Kind == kindOmitted }
	c.Problems, c.Warnings = slices.DeleteFunc(slices.Clone(c.Problems), isRow), slices.DeleteFunc(slices.Clone(c.Warnings), isRow)
	c.Found, c.Notes = "", nil
	return c
}

// summarizeCalls says what a check without findings rests on.
func summarizeCalls(flows []diagnosis.Flow) string {
	var hasRequests, hasConnections, hasSilent bool
	succeeded := "succeeded"
	for _, f := range flows {
		if f.Failed+f.Denied+f.Limited > 0 {
			succeeded = "succeeded, except as noted"
		}
		hasConnections = hasConnections || f.Open > 0
		switch {
		case !f.HasSuccess() || f.Age > callWarningTimeout:
		case f.Silent:
			hasSilent = true
		case f.IsRawTCP():
			hasConnections = true
		default:
			hasRequests = true
		}
	}
	switch {
	case hasRequests && hasConnections:
		return "recent HTTP calls " + succeeded + "; the mesh cannot see errors inside raw TCP"
	case hasRequests:
		return "recent calls " + succeeded
	case hasConnections:
		return "recent connections opened; the mesh cannot see errors inside raw TCP"
	case hasSilent:
		return "recent connections opened, but received no data"
	}
	return "no recent calls through the mesh"
}

// describeRow puts the cause before the numbers, because the headline may have room only for the start.
func describeRow(r diagnosis.Row) Finding {
	f := Finding{Cause: r.Port.String() + ": " + r.DescribeReason(), Detail: r.Detail, Fix: r.Fix}
	callers := slices.Sorted(maps.Keys(r.Callers))
	if c := r.Cause; c != nil {
		f.Cause = c.Subject + " " + c.Text
		if len(c.Callers) > 0 {
			f.Cause += " " + text.JoinNames(c.Callers)
			callers = nil
		}
	}
	// A caller in another mesh is named by its certificate, which can contain control characters.
	f.Cause = text.Escape(f.Cause)
	if r.Affected > 0 {
		f.Brief = f.Cause
		f.Cause += " (" + text.Escape(formatCalls(r, callers)) + ")"
	}
	if len(r.Symptoms) > 0 {
		var symptoms []string
		for _, s := range r.Symptoms {
			symptoms = append(symptoms, s.FormatShare()+" to "+s.Port.String())
		}
		f.Detail = text.JoinParts("; ", "this is probably why "+text.JoinNames(symptoms)+" failed", f.Detail)
	}
	if r.Origin != (diagnosis.Port{}) {
		f.Detail = text.JoinParts("; ", "this is probably because of the finding about "+text.Escape(r.Origin.String()), f.Detail)
	}
	if r.Severity != diagnosis.Ended {
		f.Fix = cmp.Or(f.Fix, suggestFix(r))
	}
	return f
}

func formatCalls(r diagnosis.Row, callers []string) string {
	message := r.FormatShare()
	switch {
	case r.IsRefusal():
		message += " refused"
	case r.Kind != diagnosis.Waiting:
		message += " failed"
	}
	if r.Cause != nil && r.Cause.RefusesPlaintext { // the cause also names callers whose connections never reach Envoy
		message += ", not counting calls that bypass the mesh"
	}
	if len(callers) > 0 {
		message += ", from " + text.JoinNames(callers)
	}
	return message
}

// suggestFix returns the next step for a row whose node knows no better one.
func suggestFix(r diagnosis.Row) string {
	switch r.Kind {
	case diagnosis.Kind(outcome.NoMatchingRule):
		return "unless the 404 is intended, add a final rule without matches to the route (`explain` lists the rules)"
	case diagnosis.Fault:
		return "wait for the fault to end, or clear it (`explain` prints the command)"
	case diagnosis.Denied:
		return "unless that is intended, admit the caller in the access rule (`explain` names the rule)"
	case diagnosis.Limited:
		return "unless that is intended, slow the caller down, or raise the limit (`explain` names it)"
	case diagnosis.Application:
		if r.Origin != (diagnosis.Port{}) {
			return "fix that first, and read the logs of the called pods if the errors continue"
		}
		return "read the logs of the called pods, or " + explainFix
	default:
		return explainFix
	}
}

const explainFix = "run `explain` for this call"
