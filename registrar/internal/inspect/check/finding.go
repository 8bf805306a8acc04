package check

import (
	"cmp"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Finding is a problem or a warning. Each part is printed on its own line, and has at most one colon or semicolon.
type Finding struct {
	Cause string `json:"cause"`
	// Brief is Cause without the numbers of calls, for the headline. It is empty if Cause has none.
	Brief string `json:"brief,omitempty"`
	// Detail is the evidence for the cause, or another program's error.
	Detail string `json:"detail,omitempty"`
	Fix    string `json:"fix,omitempty"`
	// Kind is empty for a finding about the mesh.
	Kind FindingKind `json:"kind,omitempty"`
	// Rank is the place of a finding about current calls among all such findings, from 1. Several nodes can have the same one.
	Rank int `json:"rank,omitempty"`
}

// FindingKind marks the findings that are about the check itself.
type FindingKind string

const (
	// kindOmitted is the line that counts the omitted findings.
	kindOmitted FindingKind = "omitted"
	// kindUnchecked is a warning that reports missing facts.
	kindUnchecked FindingKind = "unchecked"
)

// newFinding returns a problem as a finding about a subject, such as a pod.
func newFinding(subject string, p model.Problem) Finding {
	return Finding{Cause: subject + ": " + p.Cause, Detail: p.Detail, Fix: p.Fix}
}

// toNote returns the finding as a note, whose text is the whole message.
func (f Finding) toNote() status.Note {
	return status.Note{Text: f.String(), Parts: status.NoteParts{Cause: f.Cause, Detail: f.Detail, Fix: f.Fix}}
}

// String returns the finding as one message, as the fields "problems" and "warnings" have it in JSON.
func (f Finding) String() string {
	return text.JoinParts(": ", f.Cause, f.Detail, f.Fix)
}

// wrapMessages returns a finding for each message that is not empty.
func wrapMessages(texts ...string) (findings []Finding) {
	for _, message := range texts {
		if message != "" {
			findings = append(findings, Finding{Cause: message})
		}
	}
	return findings
}

// sortFindings returns the distinct findings in order, and then the counts of limitLines. If another release reports the same
// message, it keeps the parts.
func sortFindings(findings []Finding) []Finding {
	rank := func(f Finding) int {
		if f.Kind == kindOmitted {
			return 1
		}
		return 0
	}
	sorted := slices.SortedFunc(slices.Values(findings), func(a, b Finding) int {
		return cmp.Or(rank(a)-rank(b), cmp.Compare(a.String(), b.String()), len(a.Cause)-len(b.Cause))
	})
	return slices.CompactFunc(sorted, func(a, b Finding) bool { return a.String() == b.String() })
}
