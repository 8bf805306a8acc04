package audit

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// PrintProposals writes the proposals as a shell script. The command of a proposal with problems is commented out. So are the
// dry runs, because users pipe the script into a shell to enforce the rules.
func PrintProposals(w io.Writer, proposals []Proposal) error {
	out := bufio.NewWriter(w)
	printComments(out, proposals)
	if ready := slices.DeleteFunc(slices.Clone(proposals), func(p Proposal) bool { return !p.isReady() }); len(ready) > 0 {
		fmt.Fprintln(out, "\n# First try the rules. A dry run refuses nobody:")
		for _, p := range ready {
			printNotes(out, "#   ", []string{p.DryRunCommand})
		}
		fmt.Fprintln(out, "\n# Then enforce them:")
	}
	for _, p := range proposals {
		if p.isReady() {
			fmt.Fprintln(out, p.Command)
		} else if p.hasRule() {
			printNotes(out, "# ", []string{p.Command})
		}
	}
	return out.Flush()
}

// PrintManifests writes the proposals as a Namespace object for each namespace. They must be sorted by namespace. A proposal
// with problems is commented out.
func PrintManifests(w io.Writer, proposals []Proposal) error {
	out := bufio.NewWriter(w)
	printComments(out, proposals)
	if slices.ContainsFunc(proposals, Proposal.hasRule) {
		fmt.Fprintln(out, "# Copy these annotations into your Namespace's manifest. Applying this file alone can remove its other labels and annotations.")
		fmt.Fprintln(out, `# First try the rules: replace "allow." with "dry-run." in their keys.`)
	}
	separator := ""
	for len(proposals) > 0 {
		end := slices.IndexFunc(proposals, func(p Proposal) bool { return p.Namespace != proposals[0].Namespace })
		if end < 0 {
			end = len(proposals)
		}
		// Without a rule there is no object, because an empty "annotations" in a patch would delete all annotations.
		if slices.ContainsFunc(proposals[:end], Proposal.isReady) {
			name, err := yaml.Marshal(proposals[0].Namespace) // quotes a name such as 123
			if err != nil {
				return err
			}
			fmt.Fprintf(out, "%sapiVersion: v1\nkind: Namespace\nmetadata:\n  name: %s  annotations:\n", separator, name)
			separator = "---\n"
		}
		for _, p := range proposals[:end] {
			p.printAnnotation(out)
		}
		proposals = proposals[end:]
	}
	return out.Flush()
}

// printAnnotation writes the rule as a folded scalar with one entry per line, which YAML joins to Value again.
func (p Proposal) printAnnotation(w io.Writer) {
	prefix := "    "
	if !p.isReady() {
		prefix += "# "
	}
	if p.hasRule() {
		fmt.Fprintf(w, "%s%s: >-\n", prefix, p.Key)
		printNotes(w, prefix+"  ", strings.SplitAfter(p.Value, "; "))
	}
}

// printComments writes what the proposals' reviewer must know. Shell scripts and YAML have the same syntax for comments.
func printComments(w io.Writer, proposals []Proposal) {
	for line := range strings.Lines(status.DescribeIncomplete(groupNotes(proposals, func(p Proposal) []string { return p.Problems }))) {
		fmt.Fprint(w, "# ", line)
	}
	var since time.Time
	for _, p := range proposals {
		since = pickLater(since, p.Since)
	}
	fmt.Fprintf(w, "# Proposals for the callers that were allowed since %s.\n", formatTime(since))
	printNotes(w, "# ", groupNotes(proposals, Proposal.listEffects))
	printNotes(w, "# warning: ", groupNotes(proposals, func(p Proposal) []string { return p.Warnings }))
}

// groupNotes returns each of the proposals' notes once. A note starts with its services, unless it applies to all.
func groupNotes(proposals []Proposal, listNotes func(Proposal) []string) (notes []string) {
	services := map[string][]string{}
	for _, p := range proposals {
		for _, note := range listNotes(p) {
			if services[note] == nil {
				notes = append(notes, note)
			}
			services[note] = append(services[note], p.Namespace+"/"+p.Service)
		}
	}
	for i, note := range notes {
		if names := slices.Compact(services[note]); len(names) < len(proposals) {
			notes[i] = strings.Join(names, ", ") + ": " + note
		}
	}
	return notes
}

// listEffects says what a proposal does besides admitting the service's callers.
func (p Proposal) listEffects() (notes []string) {
	if !p.hasRule() && len(p.Problems) == 0 {
		notes = append(notes, "no rule, because no caller was allowed")
	}
	if len(p.Parents) > 0 {
		notes = append(notes, "routes lead here from "+text.JoinNames(p.Parents)+", so the rule follows that proposal")
	}
	if len(p.Components) > 0 {
		notes = append(notes, "admits the callers of "+strings.Join(p.Components, ", ")+
			", because nodes with v0.6.0 ignore their own keys; it also applies to new components")
	}
	if len(p.ClosedPorts) > 0 {
		notes = append(notes, "closes these ports, which had no callers: "+strings.ReplaceAll(strings.Trim(fmt.Sprint(p.ClosedPorts), "[]"), " ", ", "))
	}
	return notes
}

func (p Proposal) hasRule() bool { return p.Key != "" }

// isReady reports whether the proposal has a rule that refuses no caller that got through.
func (p Proposal) isReady() bool { return p.hasRule() && len(p.Problems) == 0 }
