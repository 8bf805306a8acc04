package audit

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/portpair"
)

// Print writes the report as text.
func (r Report) Print(w io.Writer) error {
	out := bufio.NewWriter(w)
	fmt.Fprint(out, status.DescribeIncomplete(r.listProblems()))
	var late []string
	var newest time.Time
	for i, s := range r.Services {
		if i > 0 {
			fmt.Fprintln(out)
		}
		s.print(out, r.TrustDomain, r.Time)
		if s.NewestPod.After(s.Since) {
			late = append(late, s.String())
			newest = pickLater(newest, s.NewestPod)
		}
	}
	if len(late) > 0 {
		printNotes(out, "\nnote: ", []string{text.JoinNames(late) + ": a pod joined the mesh as late as " + formatTime(newest) + latePodGap})
	}
	if len(r.Services)+len(r.Problems) == 0 {
		fmt.Fprintln(out, "no pods in the mesh")
	}
	printNotes(out, "warning: ", r.Warnings)
	return out.Flush()
}

func (s Service) print(w io.Writer, trustDomain string, now time.Time) {
	fmt.Fprintf(w, "%s, calls since %s\n", s, formatTime(s.Since))
	title := "key"
	for _, c := range s.Keys {
		c.print(w, title)
		title = "key of other pods"
	}
	except := ""
	if s.HostnameRefusal != "" {
		except = ", except by hostname"
		printNotes(w, "  note: ", []string{s.HostnameRefusal})
	}
	for _, p := range s.Ports {
		if p.Undeclared {
			fmt.Fprintf(w, "  note: a rate limit names port %d, which the pods do not declare and nobody has called\n", p.Number)
			continue
		}
		printEntries(w, "port "+portpair.Format(append([]portpair.Pair{{Target: p.Number}}, p.Pairs...)...), except, p.Entries, p.DryRun)
		s.printRefusedExports(w, p.Number)
		for _, l := range p.RateLimits {
			fmt.Fprintf(w, "    rate limit: %s (%s)\n", l, l.Origin)
		}
		p.printCallers(w, except, trustDomain, now)
	}
	entries, dryRun := findEntries(s.Rules, access.OtherPorts)
	printEntries(w, "other ports", "", entries, dryRun)
	for _, u := range s.Unlisted {
		fmt.Fprintf(w, "  port not recorded: %s, %d refused\n", text.SanitizeLine(u.Caller.Format(trustDomain)), u.Refused)
	}
}

// printRefusedExports names the peers that lack an entry for a port. A peer that has not failed over yet is not among the callers.
func (s Service) printRefusedExports(w io.Writer, port uint16) {
	for _, e := range s.listExports(port, func(e model.PodExport, r Rules) bool { return e.LacksEntry(r.Rule) }) {
		printNotes(w, "    note: ", []string{e.DescribeRefusal()})
	}
	for _, e := range s.listExports(port, func(e model.PodExport, r Rules) bool {
		return len(r.DryRun) > 0 && e.LacksEntry(r.DryRun) && !e.LacksEntry(r.Rule)
	}) {
		printNotes(w, "    note: in the dry run, ", []string{e.DescribeRefusal()})
	}
}

func (p Port) printCallers(w io.Writer, except, trustDomain string, now time.Time) {
	if p.IsTCP {
		fmt.Fprintln(w, "    note: the port is declared as tcp, so only callers that all its entries admit can connect")
	}
	printNotes(w, "    note: ", p.Uncarried)
	// Lines without columns would interrupt the table's alignment, so they are inserted afterward.
	var table strings.Builder
	columns := tabwriter.NewWriter(&table, 0, 4, 2, ' ', 0)
	for _, seen := range p.Callers {
		if !slices.ContainsFunc(p.RateLimits, func(l annotation.RateLimit) bool { return l.DryRun }) {
			seen.WouldBeLimited = 0 // Envoy's counter outlives the dry run
		}
		verdict := string(seen.Verdict)
		if seen.Verdict != Refused && !seen.IsPlaintext() {
			verdict += except
		}
		fmt.Fprintf(columns, "    %s\t%s\t%s\n", seen.FormatCaller(trustDomain), verdict, seen.formatCounts(now))
	}
	_ = columns.Flush() // a Builder does not fail
	rows := strings.Split(table.String(), "\n")
	for i, seen := range p.Callers {
		fmt.Fprintln(w, rows[i])
		printNotes(w, "      ", p.describeRequests(seen))
	}
}

func printEntries(w io.Writer, title, except string, entries, dryRun []access.Entry) {
	if len(entries) == 0 {
		fmt.Fprintf(w, "  %s: no pod with a known rule\n", title)
	}
	for i, e := range entries {
		if i > 0 {
			title = "  on other pods"
		}
		fmt.Fprintf(w, "  %s: %s (%s)%s\n", title, e, e.Origin, except)
	}
	for _, e := range dryRun {
		if !containsEntry(entries, e) {
			fmt.Fprintf(w, "    dry run: %s (%s)\n", e, e.Origin)
		}
	}
}

// printNotes writes each note as one line.
func printNotes(w io.Writer, prefix string, notes []string) {
	for _, note := range notes {
		fmt.Fprintln(w, prefix+text.SanitizeLine(note))
	}
}

// FormatCaller describes the caller in one line of printable characters.
func (s Seen) FormatCaller(trustDomain string) string {
	switch {
	case !s.IsPlaintext():
		return text.SanitizeLine(s.Caller.Format(trustDomain))
	case s.Pod != "":
		return fmt.Sprintf("%s (pod %s) in plaintext", s.Caller.Address, text.SanitizeLine(s.Pod))
	}
	return s.Caller.Address.String() + " in plaintext"
}

func (s Seen) formatCounts(now time.Time) string {
	var parts []string
	if s.Passed > s.Limited {
		parts = append(parts, fmt.Sprintf("%d passed", s.Passed-s.Limited))
	}
	if s.Limited > 0 {
		parts = append(parts, fmt.Sprintf("%d rate limited", s.Limited))
	}
	if s.WouldBeLimited > 0 {
		parts = append(parts, fmt.Sprintf("%d would be limited", s.WouldBeLimited))
	}
	if s.Refused > 0 {
		parts = append(parts, fmt.Sprintf("%d refused", s.Refused))
	}
	if s.Open {
		parts = append(parts, "connected")
	} else if last := pickLater(s.LastPassed, s.LastRefused); !last.IsZero() {
		parts = append(parts, "last seen "+formatAge(now.Sub(last))+" ago")
	}
	if len(parts) == 0 && len(s.PlaintextFrom) > 0 {
		return fmt.Sprintf("expected when %s reconnects", s.PlaintextFrom[0])
	}
	return strings.Join(parts, ", ")
}

// formatAge has a precision of one minute, like the samples of Envoy's counters.
func formatAge(age time.Duration) string {
	if age < time.Minute { // the call may precede its sample by another minute
		return "<2m"
	}
	return strings.TrimSuffix(age.Round(time.Minute).String(), "0s")
}

func formatTime(t time.Time) string { return t.UTC().Format(time.DateTime + " MST") }
