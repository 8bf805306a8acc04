package console

import (
	"cmp"
	"fmt"
	"slices"
)

// maxDestinations limits the outside destinations on a service's map. They do not count toward the map's other limits.
const maxDestinations = 5

// addDestinations adds the edges of the caller with this page to its most urgent outside destinations.
func (s *selection) addDestinations(page string, rows []outsideRow) {
	rows = slices.Clone(rows)
	slices.SortStableFunc(rows, func(a, b outsideRow) int { return cmp.Compare(a.rankUrgency(), b.rankUrgency()) })
	shown := truncateList(maxDestinations, rows)
	slices.SortFunc(shown.Rows, func(a, b outsideRow) int { return a.Compare(b.OutsideKey) }) // a change of state must not change the layout
	for _, row := range shown.Rows {
		e := &edge{Caller: row.CallerKey(), Service: row.Name(), Port: row.PortName(), Stray: true, leaving: &row, callerPage: page}
		from, to := e.findCallerCard(), e.findTargetCard()
		s.edges, s.ports[from], s.ports[to] = append(s.edges, e), slices.Clip(s.ports[from]), append(s.ports[to], e.Port)
	}
	s.destinations = shown
}

// describeOutsideEdge returns the edge to an outside destination. Its label has totals, because the nodes report no rates.
func describeOutsideEdge(e *edge) edgeView {
	row := e.leaving
	out := edgeView{edge: e, URL: formatOutsideURL(e.Caller), Weight: 1, Class: "leaving", Title: e.Caller + " → " + e.Service + " " + e.Port}
	if row.Unanswered > 0 {
		out.addLine(active, fmt.Sprint(row.Unanswered, " of ", row.Opened))
		out.addLine(row.State(), "unanswered")
		return out
	}
	out.addLine(active, fmt.Sprint(row.Opened, " opened"))
	if row.Open > 0 {
		out.addLine(idle, fmt.Sprint(row.Open, " open"))
	}
	return out
}
