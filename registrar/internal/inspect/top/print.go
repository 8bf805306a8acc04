package top

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

const (
	// none fills a cell that has nothing that the mesh can measure, and unknown a cell that could not be measured.
	none, unknown = "-", "?"
	// maxShownReasons limits a row's failures, and its refusals. The JSON output has all of them.
	maxShownReasons = 2
	// maxShownProblems limits the lines about missing nodes.
	maxShownProblems = 3
)

func (r Report) listColumns() []column[Row] {
	var out []column[Row]
	if r.query.Namespace == "" || r.query.outgoing {
		out = append(out, column[Row]{"NAMESPACE", false, func(r Row) string { return r.Namespace }})
	}
	out = append(out, column[Row]{"SERVICE", false, r.formatService})
	if r.hasOtherWorkloads() {
		out = append(out, column[Row]{"WORKLOAD", false, func(r Row) string { return strings.Join(r.workloads, ",") }})
	}
	if r.query.By != ByService {
		out = append(out, column[Row]{"PORT", true, func(r Row) string { return cmp.Or(r.portText, unknown) }},
			column[Row]{"PROTOCOL", false, func(r Row) string { return r.Protocol }})
	}
	switch r.query.By {
	case ByPort:
		out = append(out, column[Row]{"READY", true, Row.formatPods})
	case ByCaller:
		out = append(out, column[Row]{"CALLER", false, Row.formatCaller})
	}
	out = append(out,
		column[Row]{"ROUTE", false, Row.formatRoute},
		column[Row]{"CALLS/s", true, func(r Row) string { return r.Rate.format(1) }},
		column[Row]{"FAILED%", true, Row.formatFailed},
		column[Row]{"RETRIED%", true, func(r Row) string { return r.Retried.format(1) }},
		column[Row]{"RECOVERED%", true, func(r Row) string { return r.Recovered.format(1) }},
		column[Row]{"REFUSED/s", true, func(r Row) string { return r.Refused.format(1) }},
		column[Row]{"P50(ms)", true, func(r Row) string { return r.P50.format(1) }},
		column[Row]{"P95(ms)", true, func(r Row) string { return r.P95.format(1) }},
		column[Row]{"P99(ms)", true, func(r Row) string { return r.P99.format(1) }},
		column[Row]{"OPEN", true, func(r Row) string { return r.Open.format(0) }},
		column[Row]{"BYTES/s", true, func(r Row) string { return r.Bytes.formatBytes() }},
	)
	omitted := []string{"ROUTE", "RETRIED%", "RECOVERED%"}
	if r.query.Routes {
		omitted = []string{"PROTOCOL", "READY", "P99(ms)", "OPEN"}
	}
	if r.query.Routes || !slices.ContainsFunc(r.selectRows(), func(row Row) bool { return row.Bytes.state == stateKnown }) {
		omitted = append(omitted, "BYTES/s")
	}
	return slices.DeleteFunc(out, func(c column[Row]) bool { return slices.Contains(omitted, c.header) && !r.query.sortsBy(c.header) })
}

// selectRows returns the rows of the table that is being formatted.
func (r Report) selectRows() []Row {
	if r.query.outgoing {
		return r.Outgoing
	}
	return r.Rows
}

// FormatTable returns the header and a line for each row, or nothing if there are no rows. Outgoing calls get a second table.
func (r Report) FormatTable() []string {
	if r.query.Outside != nil {
		return formatRows(r, r.listOutsideColumns(), r.Outside)
	}
	if r.query.By == ByPod {
		return formatRows(r, r.listPodColumns(), r.listPodLines())
	}
	lines := formatRows(r, r.listColumns(), r.Rows)
	if len(r.Outgoing) == 0 {
		return lines
	}
	if len(lines) > 0 {
		lines = append(lines, "")
	}
	r.query.outgoing = true
	return slices.Concat(lines, []string{"Calls from " + r.query.Namespace + " to other namespaces:"}, formatRows(r, r.listColumns(), r.Outgoing))
}

// FormatWarnings returns the lines that say what the table lacks, and which pods are outliers or overload a node.
func (r Report) FormatWarnings() []string {
	refused := r.formatNames("%s refused plaintext connections, which no row counts (see access)", r.encryption.refusing)
	return r.wrapLines(slices.Concat([]string{r.query.portNote}, r.formatGaps(), refused, r.formatOutliers(), r.formatOverloads())...)
}

// formatGaps returns the lines that say what the table lacks. Nodes with the same problem share a line.
func (r Report) formatGaps() []string {
	var lines []string
	if len(r.Rows)+len(r.Outgoing)+len(r.Pods)+len(r.Outside) == 0 && len(r.Missing) == 0 {
		if r.query.Outside != nil {
			return []string{r.noOutside}
		}
		if r.query.By == ByPod && r.query.Service != "" {
			return []string{r.query.Service + " has no pods in this mesh"}
		}
		if r.query.By == ByPod {
			return []string{"no pods in the mesh: -A lists all namespaces"}
		}
		if r.query.Routes {
			return []string{"no requests with a route's rule, a gRPC method or a request entry: for other requests, run kubectl portolan tap"}
		}
		if r.query.Namespace == "" {
			return []string{"no services or calls found in the mesh"}
		}
		return []string{"no services or calls in the namespace " + r.query.Namespace + ": -A lists all namespaces"}
	}
	nodes := map[string][]string{}
	for _, m := range r.Missing {
		nodes[m.Problem] = append(nodes[m.Problem], m.Node)
	}
	problems := slices.SortedFunc(maps.Keys(nodes), func(a, b string) int { return cmp.Compare(nodes[a][0], nodes[b][0]) })
	var others []string
	for i, problem := range problems {
		if i >= maxShownProblems {
			others = append(others, nodes[problem]...)
			continue
		}
		lines = append(lines, fmt.Sprintf("calls from %s are unknown: %s", text.JoinNames(nodes[problem]), problem))
	}
	if len(others) > 0 {
		lines = append(lines, fmt.Sprintf("calls from %s are also unknown: use -o json for details", text.JoinNames(others)))
	}
	return lines
}

// FormatScreen returns the table and the warnings for a terminal of the given size. It omits the rows that do not fit.
func (r Report) FormatScreen(width, height int) []string {
	r.width = max(r.width, width)
	countLines := func(lines ...string) (n int) {
		for _, line := range lines {
			n += 1 + max(utf8.RuneCountInString(line)-1, 0)/width
		}
		return n
	}
	footer := slices.Concat([]string{""}, r.FormatWarnings(),
		[]string{fmt.Sprintf("%s  up to the last minute  %s no data  %s unknown  Ctrl-C exits", r.Time.Format("15:04:05"), none, unknown)}, r.FormatEncryption())
	table := r.FormatTable()
	free := height - 1 - countLines(footer...) // the cursor needs the last line
	if countLines(table...) <= free {
		return append(table, footer...)
	}
	const more = "%d more lines: --watch=false prints all"
	free -= countLines(fmt.Sprintf(more, len(table)))
	shown := 0
	for ; shown < len(table) && (shown < 2 || countLines(table[shown]) <= free); shown++ { // always the header and one row
		free -= countLines(table[shown])
	}
	if shown == len(table) {
		return append(table, footer...)
	}
	return slices.Concat(table[:shown], []string{fmt.Sprintf(more, len(table)-shown)}, footer)
}

// format returns the number with a fixed number of decimals. Only an exact zero is written as 0.
func (n Number) format(decimals int) string {
	switch smallest := math.Pow10(-decimals); {
	case n.state == stateNone:
		return none
	case n.state == stateUnknown:
		return unknown
	case n.value == 0:
		return "0"
	case roundNumber(n.value) < smallest:
		return "<" + strconv.FormatFloat(smallest, 'f', decimals, 64)
	}
	return strconv.FormatFloat(n.value, 'f', decimals, 64)
}

func (n Number) formatBytes() string {
	if n.state != stateKnown {
		return n.format(0)
	}
	number, prefix := text.ScaleNumber(n.value)
	return number + prefix
}

// formatFailed shows 100.0 only if every call failed.
func (r Row) formatFailed() string {
	if percent := roundNumber(r.Failed.value); percent > 99.9 && percent < 100 {
		return ">99.9"
	}
	return r.Failed.format(1)
}

func (r Row) formatPods() string {
	if r.Pods == nil {
		return none
	}
	return fmt.Sprintf("%d/%d", r.Pods.Ready, r.Pods.Total)
}

// formatCaller distinguishes an idle port from a client that the mesh refused before it learned its identity.
func (r Row) formatCaller() string {
	if r.Caller == "" && (len(r.Refusals) > 0 || r.Rate.state == stateUnknown) {
		return unknown
	}
	return r.Caller
}

func (r Row) isIdle() bool {
	isQuiet := r.Rate.state != stateUnknown && r.Rate.value+r.Refused.value+r.Open.value == 0
	return isQuiet && !r.staysVisible && (r.formatNotes() == "" || r.Route == traffic.NoRule)
}

func (r Row) formatNotes() string {
	var notes []string
	for _, kind := range []struct {
		label   string
		reasons []Reason
	}{{"failed", r.Failures}, {"refused", r.Refusals}} {
		var texts []string
		for _, reason := range kind.reasons {
			if !slices.Contains(texts, reason.String()) {
				texts = append(texts, reason.String())
			}
		}
		if rest := len(texts) - maxShownReasons; rest > 0 {
			texts = append(texts[:maxShownReasons], fmt.Sprintf("and %d more", rest))
		}
		if len(texts) > 0 {
			notes = append(notes, kind.label+": "+strings.Join(texts, ", "))
		}
	}
	if len(r.identities) > 0 {
		notes = append(notes, "the caller is "+text.JoinNames(r.identities))
	}
	notes = append(notes, r.listRouteNotes()...)
	if r.Down && !slices.ContainsFunc(r.Failures, func(f Reason) bool { return f.Reason == string(outcome.NoReadyPod) }) {
		notes = append(notes, outcome.NoReadyPod.Describe())
	}
	if len(r.FailedOverTo) > 0 {
		notes = append(notes, "failed over to "+text.JoinNames(r.FailedOverTo))
	}
	if others := slices.DeleteFunc(slices.Clone(r.CalledPeers), func(p string) bool { return slices.Contains(r.FailedOverTo, p) }); len(others) > 0 {
		notes = append(notes, "includes calls to "+text.JoinNames(others))
	}
	if r.Bypassing > 0 {
		notes = append(notes, "not measured: "+text.FormatCount(r.Bypassing, "plaintext connection")+" from before the label (see check)")
	}
	if r.Unreachable {
		notes = append(notes, "not measured: connections to an address that does not respond (see check)")
	}
	if r.PartlyRawTCP {
		notes = append(notes, "errors inside raw TCP are not visible")
	}
	return strings.Join(notes, "; ")
}

// makePrintable keeps text from other machines on its line.
func makePrintable(line string) string {
	return strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return ' '
		}
		return r
	}, line)
}
