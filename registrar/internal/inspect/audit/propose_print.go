package audit

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

const dryRunHint = `# To try a rule first, replace "allow." with "dry-run." in its key.`

// PrintProposals writes the proposals as a shell script. The command of a proposal with problems is commented out.
func PrintProposals(w io.Writer, proposals []Proposal) error {
	out := bufio.NewWriter(w)
	for _, p := range proposals {
		p.printComments(out)
		switch {
		case p.Command == "":
		case len(p.Problems) > 0:
			printNotes(out, "# ", []string{p.Command})
		default:
			fmt.Fprintln(out, p.Command)
		}
		fmt.Fprintln(out)
	}
	if slices.ContainsFunc(proposals, Proposal.hasRule) {
		fmt.Fprintln(out, dryRunHint)
		fmt.Fprintln(out, "# To print the rules as Namespace YAML, add -o manifest.")
	}
	return out.Flush()
}

// PrintManifests writes the proposals as a Namespace object for each namespace. They must be sorted by namespace. A proposal
// with problems is commented out.
func PrintManifests(w io.Writer, proposals []Proposal) error {
	out := bufio.NewWriter(w)
	if slices.ContainsFunc(proposals, Proposal.hasRule) {
		fmt.Fprintln(out, "# Copy these annotations into your Namespace's manifest. Applying this file alone can remove its other labels and annotations.")
		fmt.Fprintln(out, dryRunHint)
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
	var text strings.Builder
	p.printComments(&text)
	if p.hasRule() {
		prefix := ""
		if !p.isReady() {
			prefix = "# "
		}
		fmt.Fprintf(&text, "%s%s: >-\n", prefix, p.Key)
		printNotes(&text, prefix+"  ", strings.SplitAfter(p.Value, "; "))
	}
	for line := range strings.Lines(text.String()) {
		fmt.Fprint(w, "    ", line)
	}
}

// printComments writes what the proposal's reviewer must know. Shell scripts and YAML have the same syntax for comments.
func (p Proposal) printComments(w io.Writer) {
	summary := "admits the callers that were allowed since "
	switch {
	case !p.hasRule() && len(p.Problems) == 0:
		summary = "no rule, because no caller was allowed since "
	case !p.hasRule():
		summary = "no rule for the calls since "
	}
	printNotes(w, "# ", []string{p.Namespace + "/" + p.Service + ": " + summary + formatTime(p.Since) + "."})
	if len(p.Parents) > 0 {
		printNotes(w, "# ", []string{"Routes lead here from " + status.JoinNames(p.Parents) + ", so the rule follows that proposal."})
	}
	printNotes(w, "# warning: ", p.Warnings)
	printNotes(w, "# incomplete: ", p.Problems)
}

func (p Proposal) hasRule() bool { return p.Key != "" }

// isReady reports whether the proposal has a rule that refuses no caller that got through.
func (p Proposal) isReady() bool { return p.hasRule() && len(p.Problems) == 0 }
