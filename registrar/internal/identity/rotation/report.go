package rotation

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// Report is what `ca status` prints.
type Report struct {
	CA    Status `json:"ca,omitzero"`
	Nodes []Node `json:"nodes"`
}

// Print writes the report as text.
func (r Report) Print(w io.Writer, now time.Time) error {
	s := r.CA
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	fmt.Fprintf(t, "Rotation: %s\n\nISSUER\tROLE\tKIND\tROOT\tEXPIRES\tSUBJECT\n", s.describePhase())
	printIssuer := func(role string, i Issuer) {
		if i.ID != "" {
			fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%s\n", i.ID, role, i.Kind, i.Root, formatTime(i.NotAfter), i.Subject)
		}
	}
	printIssuer("previous", s.Previous)
	printIssuer("signing", s.Signing)
	printIssuer("next", s.Next)
	printIssuer("renewed", s.Renewal.Issuer)
	if s.Renewal.Issuer.ID != "" {
		fmt.Fprintf(t, "\nThe renewed CA takes over at %s, so that nodes whose clocks are behind accept it.\n", formatTime(s.Renewal.At))
	}
	fmt.Fprint(t, "\nTRUSTED ROOT\tEXTRA\tEXPIRES\tSUBJECT\n")
	for _, root := range s.Roots {
		fmt.Fprintf(t, "%s\t%t\t%s\t%s\n", root.ID, root.Extra, formatTime(root.NotAfter), root.Subject)
	}
	fmt.Fprint(t, "\nNODE\tSTATE\n")
	for _, n := range r.Nodes {
		fmt.Fprintf(t, "%s\t%s\n", n.Name, cmp.Or(joinLines(n.describeLag(s)), n.describeUpToDate()))
	}
	problems, warnings := s.Evaluate(now)
	for _, text := range slices.Concat(problems, warnings) {
		fmt.Fprintf(t, "\nWarning: %s\n", text)
	}
	return t.Flush()
}

func (s Status) describePhase() string {
	if s.Phase == Steady {
		return "none in progress"
	}
	if s.Automatic {
		return s.describeStep() + " (automatic)"
	}
	return s.describeStep()
}

// describeStep says what the nodes must do in the phase.
func (s Status) describeStep() string {
	switch s.Phase {
	case Trusting:
		return "step 1 of 3, the nodes add the new root " + s.Next.Root
	case Reissuing:
		return "step 2 of 3, the nodes replace their certificates"
	default:
		return "step 3 of 3, the nodes remove the root that is no longer used"
	}
}

func joinLines(text string) string { return strings.Join(strings.Fields(text), " ") }
