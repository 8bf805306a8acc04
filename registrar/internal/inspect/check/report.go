package check

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// Report holds the results as the terminal and the console show them.
type Report struct {
	// Verdict is Summarize of the results, and Headline says what was observed.
	Verdict  Health
	Headline string
	// Attention starts with the failures, followed by the warnings. Rest holds the other lines, which Counts counts.
	Attention, Rest []Line
	Counts          string
}

// Line is a finding, a note, or what a check without findings has found.
type Line struct {
	Finding

	// Name is as in Result.
	Name string
	// Health is Unknown for a note, and for a check that had nothing to test.
	Health Health
	IsNote bool
}

// NewReport arranges the results for display.
func NewReport(all []Result) Report {
	r := Report{Verdict: Summarize(all)}
	var failures, warnings, notes []Line
	rows, results := extractRows(all)
	for _, c := range groupByNode(results) {
		for _, f := range c.Problems {
			failures = append(failures, Line{Finding: f, Name: c.Name, Health: Failing})
		}
		for _, f := range c.Warnings {
			warnings = append(warnings, Line{Finding: f, Name: c.Name, Health: Warning})
		}
		if c.IsUntested() {
			r.Rest = append(r.Rest, Line{Cause: c.Found, Name: c.Name, Health: Unknown})
		} else if c.Health() == Healthy {
			r.Rest = append(r.Rest, Line{Cause: c.Found, Name: c.Name, Health: Healthy})
		}
		for _, n := range c.Notes {
			if c.Name == oldEnvoysID { // the user must see them before an upgrade
				notes = append(notes, newNoteLine(c.Name, n))
			} else {
				r.Rest = append(r.Rest, newNoteLine(c.Name, n))
			}
		}
	}
	for _, l := range rows[Unknown] {
		if l.Name == callersID { // a refused caller may be locked out by mistake
			notes = append(notes, l)
		} else {
			r.Rest = append(r.Rest, l)
		}
	}
	// A failed check is likely to cause failed calls. A warning that affects calls now matters more than one that may later.
	failures, warnings = append(failures, rows[Failing]...), append(rows[Warning], warnings...)
	r.Attention = slices.Concat(failures, warnings, notes)
	r.Headline, r.Counts = formatHeadline(r.Attention[:len(failures)+len(warnings)]), formatCounts(all, r.Rest)
	return r
}

func newNoteLine(name string, n status.Note) Line {
	parts := cmp.Or(n.Parts, status.NoteParts{Cause: n.Text, Detail: n.Cause})
	return Line{Cause: parts.Cause, Detail: parts.Detail, Fix: parts.Fix, Name: name, Health: Unknown, IsNote: true}
}

// extractRows returns the findings of addRows once each, by Line.Health and in the order of their ranks. It also returns what
// remains of the results. A finding keeps its node's name only if no other node has it.
func extractRows(results []Result) (rows map[Health][]Line, rest []Result) {
	rows, positions := map[Health][]Line{}, map[Finding]int{}
	for _, c := range results {
		add := func(l Line) bool {
			if i, ok := positions[l.Finding]; ok {
				rows[l.Health][i].Name = c.nameOnNode()
			} else {
				positions[l.Finding] = len(rows[l.Health])
				rows[l.Health] = append(rows[l.Health], l)
			}
			return true
		}
		wasHealthy := c.Health() == Healthy
		c.Problems = slices.DeleteFunc(slices.Clone(c.Problems), func(f Finding) bool { return f.Rank > 0 && add(Line{Finding: f, Name: c.Name, Health: Failing}) })
		c.Warnings = slices.DeleteFunc(slices.Clone(c.Warnings), func(f Finding) bool { return f.Rank > 0 && add(Line{Finding: f, Name: c.Name, Health: Warning}) })
		c.Notes = slices.DeleteFunc(slices.Clone(c.Notes), func(n status.Note) bool {
			return (c.nameOnNode() == callsID || c.Name == callersID) && add(newNoteLine(c.Name, n))
		})
		if wasHealthy || c.Health() != Healthy {
			rest = append(rest, c)
		}
	}
	for _, lines := range rows {
		slices.SortStableFunc(lines, func(a, b Line) int { return cmp.Compare(a.Rank, b.Rank) })
	}
	return rows, rest
}

// maxHeadlineWords limits the first line, including the verdict.
const maxHeadlineWords = 20

// formatHeadline returns the cause of the most severe finding, and the name of its check if there is room. It cuts a long cause.
func formatHeadline(findings []Line) string {
	if len(findings) == 0 {
		return "no check found a problem"
	}
	first, more, room := findings[0], "", maxHeadlineWords-1
	if len(findings) > 1 {
		rest := "and " + text.FormatCount(len(findings)-1, "more finding")
		more = ", " + rest
		room -= len(strings.Fields(rest))
	}
	words := strings.Fields(text.OneLine(first.Cause))
	if first.Brief != "" && len(words) > room { // the row has the numbers
		words = strings.Fields(first.Brief)
	}
	switch {
	case len(words) < 2:
		return fmt.Sprintf("the check %q needs attention%s", first.Name, more)
	case len(words) > room:
		return strings.TrimRight(strings.Join(words[:room], " "), ",:;") + "..." + more
	case len(words)+len(strings.Fields(first.Name)) > room:
		return strings.Join(words, " ") + more
	}
	return fmt.Sprintf("%s (%s)%s", strings.Join(words, " "), first.Name, more)
}

func formatCounts(results []Result, rest []Line) string {
	untested := len(results) - len(slices.DeleteFunc(slices.Clone(results), Result.IsUntested))
	message := fmt.Sprintf("%d passed", Count(results, Healthy)-untested)
	if untested > 0 {
		message += fmt.Sprintf(", %d not tested", untested)
	}
	if notes := slices.DeleteFunc(slices.Clone(rest), func(l Line) bool { return !l.IsNote }); len(notes) > 0 {
		message += ", " + text.FormatCount(len(notes), "note")
	}
	return message
}

// Print writes the headline and what needs attention, and counts the rest. With isVerbose, it also writes the rest.
func (r Report) Print(w io.Writer, isVerbose bool) error {
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	fmt.Fprintf(t, "%s: %s\n", r.Verdict, text.OneLine(r.Headline))
	lines, hint := r.Attention, " (--verbose lists them)"
	if isVerbose || len(r.Rest) == 0 {
		lines, hint = slices.Concat(lines, r.Rest), ""
	}
	if len(lines) > 0 {
		fmt.Fprintln(t)
		for _, l := range lines {
			l.print(t)
		}
		fmt.Fprintln(t)
	}
	fmt.Fprintln(t, r.Counts+hint)
	return t.Flush()
}

func (l Line) print(w io.Writer) {
	label := map[Health]string{Failing: "FAILED: ", Warning: "warning: ", Healthy: "ok "}[l.Health]
	if l.IsNote {
		label = "note: "
	}
	fmt.Fprintf(w, "%s\t%s\n", text.OneLine(l.Name), text.OneLine(label+l.Cause))
	if l.Detail != "" {
		fmt.Fprintf(w, "\t  detail: %s\n", text.OneLine(l.Detail))
	}
	if l.Fix != "" {
		fmt.Fprintf(w, "\t  fix: %s\n", text.OneLine(l.Fix))
	}
}
