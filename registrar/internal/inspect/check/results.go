package check

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// maxNotes limits the problems, the warnings and the notes of a check.
const maxNotes = 50

// notChecked starts a warning that reports missing facts rather than a finding.
const notChecked = "not checked"

// reportProblems returns a result that passes unless one of the problems is not zero.
func reportProblems(problems ...model.Problem) *Result {
	return &Result{Problems: listFindings(problems...)}
}

// reportWarnings returns a result with a limited number of the warnings, or nil if there are none.
func reportWarnings(findings ...Finding) *Result {
	if len(findings) == 0 {
		return nil
	}
	return &Result{Warnings: limitLines(findings)}
}

// describeUnchecked returns the warning of a check that lacks its facts.
func describeUnchecked(reason string, err error) Finding {
	return Finding{Cause: notChecked + reason, Detail: text.OneLine(err.Error()), Kind: kindUnchecked}
}

// add adds a problem, or else a warning.
func (c *Result) add(isProblem bool, f Finding) {
	if isProblem {
		c.Problems = append(c.Problems, f)
	} else {
		c.Warnings = append(c.Warnings, f)
	}
}

func (c *Result) addNoteOnce(n status.Note) {
	if !slices.ContainsFunc(c.Notes, func(o status.Note) bool { return o.String() == n.String() }) {
		c.Notes = append(c.Notes, n)
	}
}

func sortDistinct(texts []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(texts)))
}

// limitLines replaces the lines after maxNotes with their number.
func limitLines(lines []Finding) []Finding {
	if len(lines) <= maxNotes {
		return lines
	}
	return append(lines[:maxNotes:maxNotes], Finding{Cause: fmt.Sprintf("and %d more", len(lines)-maxNotes), Kind: kindOmitted})
}

// limitNotes replaces the notes after maxNotes with their number.
func limitNotes(notes []status.Note) []status.Note {
	if len(notes) <= maxNotes {
		return notes
	}
	return append(notes[:maxNotes:maxNotes], status.Note{Text: fmt.Sprintf("and %d more", len(notes)-maxNotes)})
}
