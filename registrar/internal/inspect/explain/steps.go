package explain

import (
	"cmp"
	"slices"
	"strings"
)

// Step is one stage on a call's path.
type Step struct {
	Name   string     `json:"name"`
	Result StepResult `json:"result"`
	// Backend is set for the steps on the way to one of a route's backends, and names it.
	Backend string `json:"backend,omitempty"`
	// Text is what was found, and Notes are its details.
	Text  string   `json:"text,omitempty"`
	Notes []string `json:"notes,omitempty"`
	// TextParts and NoteParts divide Text and the first Notes for the console. They are set only if there is an aside.
	TextParts Line   `json:"-"`
	NoteParts []Line `json:"-"`
	// Cause is why the step has not passed, and Advice is what to do about it.
	Cause  string `json:"cause,omitempty"`
	Advice string `json:"advice,omitempty"`
	// Fault combines Cause and Advice if the call fails at this stage.
	Fault string `json:"fault,omitempty"`
}

// Line is a step's text or one of its notes.
type Line struct {
	// Aside only says when or how a fact was collected. Any of the three parts may be empty.
	Before, Aside, After string
}

// String returns the whole line.
func (l Line) String() string { return l.Before + l.Aside + l.After }

// ListLines returns the text, followed by the notes.
func (s Step) ListLines() []Line {
	lines := append([]Line{cmp.Or(s.TextParts, Line{Before: s.Text})}, s.NoteParts...)
	for _, note := range s.Notes[len(s.NoteParts):] {
		lines = append(lines, Line{Before: note})
	}
	return lines
}

// StepResult says whether a call passes a step.
type StepResult string

// The results of a step.
const (
	StepPassed  StepResult = "passed"
	StepWarning StepResult = "warning"
	StepUnknown StepResult = "unknown"
	StepFailed  StepResult = "failed"
)

// chooseWorse returns the result that needs more attention.
func (r StepResult) chooseWorse(other StepResult) StepResult {
	if order := []StepResult{StepPassed, StepWarning, StepUnknown, StepFailed}; slices.Index(order, other) > slices.Index(order, r) {
		return other
	}
	return r
}

// Steps are the stages of a call, in order.
type Steps []Step

// add records a finding. A problem without a text belongs to the last step of its name, if that step has none yet.
func (s Steps) add(f finding) Steps {
	row := Step{Name: f.step, Result: f.result.toStep(), Text: f.text, Notes: f.notes, TextParts: f.textParts, NoteParts: f.noteParts}
	if row.Result != StepPassed {
		row.Cause, row.Advice = f.cause, cmp.Or(f.advice, f.hint)
	}
	if f.step == evidenceStep && len(f.notes) > 0 && f.result == doubtful { // these calls have failed, whatever the next one does
		row.Result = StepFailed
	}
	if f.fails() {
		row.Fault = f.format()
	}
	if row.Text != "" || len(row.Notes) > 0 || row.Fault != "" {
		return append(s, row)
	}
	if row.Cause == "" || f.mention == asPreface {
		return s
	}
	for i, earlier := range slices.Backward(s) {
		if earlier.Name == row.Name && earlier.Backend == "" && earlier.Cause == "" {
			s[i].Result, s[i].Cause, s[i].Advice = earlier.Result.chooseWorse(row.Result), row.Cause, row.Advice
			return s
		}
	}
	return append(s, row)
}

// FormatPassed returns the names of the steps that have passed, without repeats. A name can occur once for each backend,
// and is listed only if it has passed for all.
func (s Steps) FormatPassed() string {
	var names []string
	for _, step := range s {
		if !slices.Contains(names, step.Name) && !slices.ContainsFunc(s, func(o Step) bool { return o.Name == step.Name && o.Result != StepPassed }) {
			names = append(names, step.Name)
		}
	}
	return strings.Join(names, ", ")
}

// ListSteps returns the steps for display. Their notes include the cause and the advice, unless the answer's first lines
// have already given them.
func (a Answer) ListSteps() (all Steps) {
	for _, s := range a.Steps {
		var added []string
		isInNotes := slices.Contains([]string{evidenceStep, routeErrorsStep, accessStep, faultStep}, s.Name) && len(s.Notes) > 0
		if !isInNotes && !slices.Contains([]string{"", s.Text, a.observed, a.Advice}, s.Cause) && !slices.Contains(s.Notes, s.Cause) {
			added = append(added, s.Cause)
		}
		if !slices.Contains([]string{"", s.Cause, a.Advice, a.generalAdvice}, s.Advice) {
			added = append(added, s.Advice)
		}
		if s.Notes = slices.Concat(s.Notes, added); s.Text == "" && len(s.Notes) == 0 {
			s.Text = s.Cause
		}
		all = append(all, s)
	}
	return all
}

// NotPassed returns the steps that need attention.
func (s Steps) NotPassed() Steps {
	return slices.DeleteFunc(slices.Clone(s), func(step Step) bool { return step.Result == StepPassed })
}
