package check

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// RefusedCall is a mesh caller that a port refuses entirely, with what a command needs to admit it.
type RefusedCall struct {
	setting.Grant

	// Subject is as in the diagnosis.Cause of the refusal.
	Subject string `json:"subject"`
}

func (c RefusedCall) formatCaller() string { return c.Call.Caller.Format(c.Call.TrustDomain) }

// suggestAdmissions sets the fixes of the rows about refused callers. A command replaces the whole value of a key, so each key gets
// one command for all ports, callers and nodes. The first of its rows has the command.
func suggestAdmissions(rows []diagnosis.Row, results []Result) {
	bySubject := map[string][]RefusedCall{}
	for _, r := range results {
		for _, c := range r.Refused {
			bySubject[c.Subject] = append(bySubject[c.Subject], c)
		}
	}
	var calls []RefusedCall
	var grants []setting.Grant
	var owners []*diagnosis.Row
	for i, r := range rows {
		if r.Kind != diagnosis.Denied || r.Cause == nil || r.Cause.RefusesPlaintext { // plaintext has its own advice
			continue
		}
		for _, c := range bySubject[r.Cause.Subject] {
			calls, grants, owners = append(calls, c), append(grants, c.Grant), append(owners, &rows[i])
		}
	}
	own, covered := map[*diagnosis.Row][]setting.Edit{}, map[*diagnosis.Row]string{}
	for _, edit := range setting.MergeGrants(grants) {
		first := owners[edit.Grants[0]]
		own[first] = append(own[first], edit)
		for _, i := range edit.Grants {
			if owners[i] != first {
				covered[owners[i]] = first.Cause.Subject
			}
		}
	}
	for row, subject := range covered {
		row.Fix = "the command for " + text.Escape(subject) + " also covers this port"
	}
	for row, edits := range own {
		row.Fix = formatAdmissions(edits, calls)
	}
}

// formatAdmissions returns a fix that says whom its commands admit. A row has several if its pods get their rules from several keys.
func formatAdmissions(edits []setting.Edit, calls []RefusedCall) string {
	var commands, callers []string
	var ports []uint16
	for _, edit := range edits {
		commands = append(commands, edit.Command)
		for _, i := range edit.Grants {
			callers, ports = append(callers, calls[i].formatCaller()), append(ports, calls[i].Call.Port)
		}
	}
	whom := "it"
	if callers = sortDistinct(callers); len(callers) > 1 {
		whom = text.Escape(text.JoinNames(callers))
	}
	if ports = slices.Compact(slices.Sorted(slices.Values(ports))); len(ports) > 1 {
		whom += " where refused, on ports " + text.JoinNames(strings.Fields(strings.Trim(fmt.Sprint(ports), "[]")))
	}
	return "unless that is intended, admit " + whom + ": " + strings.Join(commands, " && ")
}
