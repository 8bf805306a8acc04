package top

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// PodRow is what a pod asks of its node's Envoy.
type PodRow struct {
	Node string `json:"node"`
	model.PodUsage
}

// listPods returns the selected pods of the nodes that respond, starting with the busiest.
func (m *Monitor) listPods(isSelected func(model.PodUsage) bool) (rows []PodRow) {
	for _, r := range m.mesh.Nodes {
		for _, u := range r.Usage {
			if isSelected(u) && !m.mesh.History.IsNodeSilent(r.Node) {
				rows = append(rows, PodRow{r.Node, u})
			}
		}
	}
	slices.SortStableFunc(rows, func(a, b PodRow) int { return a.Compare(b.PodUsage) })
	return rows
}

// buildPodRows returns the rows for ByPod.
func (m *Monitor) buildPodRows(q Query) []PodRow {
	rows := m.listPods(func(u model.PodUsage) bool { return q.Namespace == "" || u.Namespace == q.Namespace })
	if q.Sort == "name" {
		slices.SortStableFunc(rows, func(a, b PodRow) int { return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Pod, b.Pod)) })
	}
	return rows
}

func (r Report) listPodColumns() []column[PodRow] {
	out := []column[PodRow]{
		{"NAMESPACE", false, func(r PodRow) string { return r.Namespace }},
		{"POD", false, func(r PodRow) string { return shortenName(r.Pod) }},
		{"NODE", false, func(r PodRow) string { return r.Node }},
		{"REQUESTS/s", true, PodRow.formatRequests},
		{"OUTBOUND", true, func(r PodRow) string { return strconv.Itoa(r.Outbound) }},
		{"INBOUND", true, func(r PodRow) string { return strconv.Itoa(r.Inbound) }},
		{"STALLED", true, func(r PodRow) string { return strconv.Itoa(r.Stalled) }},
		{"EXCEEDS", false, PodRow.formatExceeded},
	}
	if r.query.Namespace != "" {
		return out[1:]
	}
	return out
}

func (r PodRow) formatRequests() string {
	if r.Requests == nil {
		return unknown
	}
	return newNumber(*r.Requests).format(1)
}

func (r PodRow) formatExceeded() string {
	var names []string
	for _, resource := range r.Exceeds {
		names = append(names, string(resource))
	}
	return strings.Join(names, ", ")
}

// formatOverloads returns a warning for the busiest pods that use too much of their node's Envoy.
func (r Report) formatOverloads() (lines []string) {
	for i, p := range r.Overloads {
		if i == maxShownProblems {
			return append(lines, "more pods exceed a share: top -A --by pod lists all pods")
		}
		lines = append(lines, makePrintable(fmt.Sprintf("pod %s/%s on %s exceeds its share of %s, with %s requests/s and %d connections: run kubectl portolan check",
			p.Namespace, p.Pod, p.Node, p.formatExceeded(), p.formatRequests(), p.Outbound+p.Inbound)))
	}
	return lines
}
