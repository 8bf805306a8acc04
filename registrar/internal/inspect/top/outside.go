package top

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/outside"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// outsideWindow is the longest time that a rate covers, unless two readings are further apart.
const outsideWindow = time.Minute

// OutsideRow holds the rates of one caller's connections to a destination outside the mesh.
type OutsideRow struct {
	model.OutsideKey
	Opened Number `json:"openedPerSecond"`
	// Unanswered is set only for TCP.
	Unanswered Number `json:"unansweredPerSecond,omitzero"`
}

func (OutsideRow) formatNotes() string { return "" }

func (OutsideRow) isIdle() bool { return false }

// outsideNode holds a node's latest report, and the earlier reports of the same registrar process, oldest first. A report
// without a time means that the query failed.
type outsideNode struct {
	latest  model.OutsideReport
	earlier []model.OutsideReport
}

// AddOutside records one report of each node, and forgets the other nodes.
func (m *Monitor) AddOutside(reports []model.OutsideReport) {
	known := map[string]outsideNode{}
	for _, n := range m.outside {
		known[n.latest.Node] = n
	}
	m.outside = nil
	for _, r := range reports {
		n := known[r.Node]
		if !n.latest.Time.IsZero() {
			n.earlier = append(n.earlier, n.latest)
		}
		// The counts after a restart or a gap may include connections of any age.
		if len(n.earlier) > 0 && (r.Time.IsZero() || !r.Since.Equal(n.earlier[0].Since)) {
			n.earlier = nil
		}
		for len(n.earlier) > 1 && r.Time.Sub(n.earlier[0].Time) > outsideWindow {
			n.earlier = n.earlier[1:]
		}
		m.outside = append(m.outside, outsideNode{r, n.earlier})
	}
}

func (m *Monitor) selectOutside(q Query) (model.OutsideReport, error) {
	var reports []model.OutsideReport
	for _, n := range m.outside {
		reports = append(reports, n.latest)
	}
	return q.Outside.Select(outside.Merge(reports))
}

// buildOutsideReport lists the destinations with new connections, the most unanswered first.
func (m *Monitor) buildOutsideReport(q Query, now time.Time) Report {
	r := Report{Time: now, Rows: []Row{}, Outside: []OutsideRow{}, Missing: []MissingNode{}, query: q, width: defaultWidth}
	opened, unanswered := map[model.OutsideKey]float64{}, map[model.OutsideKey]float64{}
	for _, n := range m.outside {
		problem := strings.Join(outside.ListProblems(n.latest), "; ")
		if len(n.earlier) > 0 && n.latest.Time.After(n.earlier[0].Time) {
			n.addRates(opened, unanswered)
		} else {
			problem = cmp.Or(problem, "rates need a second reading")
		}
		if problem != "" {
			r.Missing = append(r.Missing, MissingNode{n.latest.Node, problem})
		}
	}
	selected, _ := m.selectOutside(q) // Resolve has found the workload, and it has no rows once it is gone
	for _, c := range selected.Calls {
		row := OutsideRow{OutsideKey: c.OutsideKey, Opened: newNumber(opened[c.OutsideKey])}
		if c.Protocol == model.OutsideTCP {
			row.Unanswered = newNumber(unanswered[c.OutsideKey])
		}
		if row.Opened.value > 0 {
			r.Outside = append(r.Outside, row)
		}
	}
	slices.SortStableFunc(r.Outside, func(a, b OutsideRow) int {
		return cmp.Or(cmp.Compare(b.Unanswered.value, a.Unanswered.value), b.Opened.compare(a.Opened))
	})
	r.noOutside = "no new connections outside the mesh: kubectl portolan outside lists earlier and open connections"
	if selected.Pods == 0 {
		r.noOutside = q.Outside.DescribeEmpty(selected)
	}
	return r
}

func (n outsideNode) addRates(opened, unanswered map[model.OutsideKey]float64) {
	seconds, first := n.latest.Time.Sub(n.earlier[0].Time).Seconds(), map[model.OutsideKey]model.OutsideCalls{}
	for _, c := range n.earlier[0].Calls {
		first[c.OutsideKey] = c
	}
	for _, c := range n.latest.Calls {
		before := first[c.OutsideKey]
		if c.Opened < before.Opened { // the row was evicted, and has started again
			before = model.OutsideCalls{}
		}
		opened[c.OutsideKey] += float64(c.Opened-before.Opened) / seconds
		// The count falls when a handshake that was in progress completes.
		unanswered[c.OutsideKey] += float64(c.Unanswered-min(c.Unanswered, before.Unanswered)) / seconds
	}
}

func (r Report) listOutsideColumns() []column[OutsideRow] {
	columns := []column[OutsideRow]{
		{"NAMESPACE", false, func(r OutsideRow) string { return r.Namespace }},
		{"CALLER", false, func(r OutsideRow) string { return r.Caller }},
		{"DESTINATION", false, func(r OutsideRow) string { return outside.FormatDestination(r.OutsideKey) }},
		{"PORT", false, func(r OutsideRow) string { return outside.FormatPort(r.OutsideKey) }},
		{"OPENED/s", true, func(r OutsideRow) string { return r.Opened.format(1) }},
		{"UNANSWERED/s", true, func(r OutsideRow) string { return r.Unanswered.format(1) }},
	}
	if r.query.Outside.Namespace != "" {
		return columns[1:]
	}
	return columns
}
