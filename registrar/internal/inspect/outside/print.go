package outside

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// none fills a cell whose value is unknown.
const none = "-"

// Print writes a report that Select returned. Rows with unanswered connections come first.
func (q Query) Print(w io.Writer, r model.OutsideReport) error {
	calls := slices.Clone(r.Calls)
	slices.SortStableFunc(calls, func(a, b model.OutsideCalls) int { return cmp.Compare(min(b.Unanswered, 1), min(a.Unanswered, 1)) })
	t := tabwriter.NewWriter(w, 0, 4, 2, ' ', 0)
	addRow := func(namespace, caller, destination, port, opened, unanswered, open, lastSeen string) {
		if q.Namespace == "" {
			fmt.Fprint(t, text.SanitizeLine(namespace), "\t")
		}
		fmt.Fprintf(t, "%s\t%s\t%s\t%8s\t%10s\t%4s\t%s\n", text.SanitizeLine(caller), destination, port, opened, unanswered, open, lastSeen)
	}
	fmt.Fprint(t, status.DescribeIncomplete(ListProblems(r)))
	if len(calls) == 0 {
		fmt.Fprintln(t, q.DescribeEmpty(r))
	} else {
		addRow("NAMESPACE", "CALLER", "DESTINATION", "PORT", "OPENED", "UNANSWERED", "OPEN", "LAST SEEN")
	}
	for _, c := range calls {
		unanswered, open, lastSeen := none, none, none
		if c.Protocol == model.OutsideTCP {
			unanswered = fmt.Sprint(c.Unanswered)
		}
		if c.Protocol == model.OutsideTCP || c.Open > 0 {
			open = fmt.Sprint(c.Open)
		}
		if !c.LastSeen.IsZero() {
			lastSeen = formatAge(r.Time.Sub(c.LastSeen))
		}
		addRow(c.Namespace, c.Caller, FormatDestination(c.OutsideKey), FormatPort(c.OutsideKey), fmt.Sprint(c.Opened), unanswered, open, lastSeen)
	}
	for i, note := range listNotes(r) {
		if i == 0 {
			fmt.Fprintln(t)
		}
		fmt.Fprintln(t, text.SanitizeLine(note))
	}
	return t.Flush()
}

// DescribeEmpty says why a report has no rows.
func (q Query) DescribeEmpty(r model.OutsideReport) string {
	if len(ListProblems(r)) > 0 {
		return "cannot tell whether there are calls outside the mesh" + q.formatScope()
	}
	if r.Pods == 0 && q.workload.Name == "" {
		if q.Namespace == "" {
			return "no mesh pods: only the calls of pods in the mesh are counted"
		}
		return "no mesh pods" + q.formatScope() + ": only their calls are counted, and -A lists all namespaces"
	}
	message := "found no calls outside the mesh"
	if r.Pods > 0 {
		message += " from " + cmp.Or(q.workload.Name, text.FormatCount(r.Pods, "mesh pod"))
	}
	if message += q.formatScope(); q.Since > 0 {
		message += " within " + q.Since.String()
	}
	return message + "; DNS lookups are not counted, so a pod whose lookups are blocked has no rows"
}

// listNotes returns the lines below the table.
func listNotes(r model.OutsideReport) []string {
	var notes, unanswered []string
	var lastUnanswered time.Time
	for _, c := range r.Calls {
		if c.Unanswered > 0 {
			unanswered = append(unanswered, FormatDestination(c.OutsideKey)+" port "+FormatPort(c.OutsideKey))
			lastUnanswered = status.FindLatest(lastUnanswered, c.LastUnanswered)
		}
		if len(c.OtherHosts) > 0 {
			notes = append(notes, fmt.Sprintf("shared address: calls from %s to %s may also be to %s", c.Caller, FormatDestination(c.OutsideKey), strings.Join(c.OtherHosts, ", ")))
		}
	}
	notes = slices.Compact(notes) // each port has a row
	if slices.Sort(unanswered); len(unanswered) > 0 {
		notes = slices.Insert(notes, 0, fmt.Sprintf("unanswered: a policy, a firewall or a closed port stopped connections to %s, most recently %s",
			text.JoinNames(slices.Compact(unanswered)), formatAge(r.Time.Sub(lastUnanswered))))
	}
	if slices.ContainsFunc(r.Calls, func(c model.OutsideCalls) bool { return c.Kind == model.OutsideOther }) {
		notes = append(notes, "other: calls beyond the limit of destinations for a pod, a workload or a node, so the list of destinations is incomplete")
	}
	if age := r.Time.Sub(r.Since); r.Pods+len(r.Calls) > 0 && age < model.OutsideRetention {
		notes = append(notes, "earlier calls may be missing: a registrar started "+formatAge(age))
	}
	if r.Pods == 0 && len(r.Calls) > 0 && len(r.Problems) == 0 {
		notes = append(notes, "no mesh pods: these calls are from pods that were deleted or have left the mesh")
	}
	return notes
}

// FormatDestination returns a row's destination as one line of printable characters.
func FormatDestination(k model.OutsideKey) string {
	switch service, _ := model.ParseServiceHost(k.Destination); {
	case k.Kind == model.OutsideOther:
		return string(k.Kind)
	case k.Kind == model.OutsideService:
		return "Service " + text.SanitizeLine(k.Destination)
	case k.ExternalName != "":
		return text.SanitizeLine(k.ExternalName + " (Service " + service.Namespace + "/" + service.Name + ")")
	default:
		return text.SanitizeLine(k.Destination)
	}
}

// FormatPort returns a row's port, with the protocol unless that is TCP.
func FormatPort(k model.OutsideKey) string {
	switch k.Protocol {
	case model.OutsideTCP:
		return strconv.Itoa(int(k.Port))
	case model.OutsideUDP:
		return fmt.Sprintf("%d/%s", k.Port, k.Protocol)
	default:
		return none
	}
}

func formatAge(age time.Duration) string {
	switch {
	case age < 2*time.Minute:
		return "<2m ago"
	case age < 2*time.Hour:
		return fmt.Sprintf("%dm ago", age/time.Minute)
	default:
		return fmt.Sprintf("%dh ago", age/time.Hour)
	}
}
