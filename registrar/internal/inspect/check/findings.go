package check

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// maxNotes limits the problems, the warnings and the notes of a check.
const maxNotes = 50

// notChecked starts a warning that reports missing facts rather than a finding.
const notChecked = "not checked"

// reportProblems returns a result that passes unless one of the problems is not empty.
func reportProblems(problems ...string) *Result { return new(NewResult("", problems...)) }

// reportWarning returns a result with a warning, or nil if the text is empty.
func reportWarning(text string) *Result {
	if text == "" {
		return nil
	}
	return new(NewWarning("", text))
}

// reportWarnings returns a result with a limited number of the warnings, or nil if there are none.
func reportWarnings(texts []string) *Result {
	if len(texts) == 0 {
		return nil
	}
	return &Result{Warnings: limitLines(texts)}
}

func (c *Result) addNoteOnce(n status.Note) {
	if !slices.Contains(c.Notes, n) {
		c.Notes = append(c.Notes, n)
	}
}

func sortDistinct(texts []string) []string {
	return slices.Compact(slices.Sorted(slices.Values(texts)))
}

// limitLines replaces the lines after maxNotes with their number.
func limitLines(lines []string) []string {
	if len(lines) <= maxNotes {
		return lines
	}
	return append(lines[:maxNotes:maxNotes], fmt.Sprintf("and %d more", len(lines)-maxNotes))
}

// limitNotes replaces the notes after maxNotes with their number.
func limitNotes(notes []status.Note) []status.Note {
	if len(notes) <= maxNotes {
		return notes
	}
	return append(notes[:maxNotes:maxNotes], status.Note{Text: fmt.Sprintf("and %d more", len(notes)-maxNotes)})
}
