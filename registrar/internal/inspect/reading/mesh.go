package reading

import (
	"cmp"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// Mesh accumulates the readings of all nodes. The zero value is ready to use. It is not safe for concurrent use.
//
// Only Add may change the fields. It replaces the slices instead of modifying them, so snapshots can share them.
type Mesh struct {
	// Services is nil until a node has reported them.
	Services []Service
	// Nodes holds each node's last response with its current problems, and without its services and counters.
	Nodes   []Reading
	History traffic.History
	// Routes is like History, for the requests by route. RouteGaps says, by node, what it lacks of the responding nodes.
	Routes    traffic.History
	RouteGaps map[string]string
	// retried is like Routes, for the requests that took more than one attempt.
	retried traffic.History
	// pods is like History, for the requests by pod.
	pods traffic.History
	// open is like History, for the connections by pod.
	open traffic.History
	// Responses counts the nodes that have responded in the last round.
	Responses int
	// Err is why no node could be queried in the last round, or nil.
	Err error
}

// Add records one reading of each node, and drops nodes that have none. If err is not nil, the previous state is kept,
// but the rates become unknown.
func (m *Mesh) Add(readings []Reading, err error) {
	m.Responses = 0
	if m.Err = err; err != nil {
		for _, r := range m.Nodes {
			for _, h := range m.listHistories() {
				h.Add(r.Node, time.Time{}, traffic.Counters{})
			}
		}
		return
	}
	previous := make(map[string]Reading, len(m.Nodes))
	for _, r := range m.Nodes {
		previous[r.Node] = r
	}
	m.Nodes, m.RouteGaps = make([]Reading, len(readings)), map[string]string{}
	names := make([]string, len(readings))
	for i, r := range readings {
		if r.Services != nil {
			for _, s := range r.Services {
				slices.SortFunc(s.Pods, func(a, b Pod) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Node, b.Node)) })
			}
			m.Services = r.Services
		}
		if !r.Time.IsZero() {
			m.Responses++
		}
		if !r.Time.IsZero() && !r.Started.Equal(previous[r.Node].Started) { // the registrar keeps some of the counters itself
			for _, h := range m.listHistories() {
				h.Interrupt(r.Node)
			}
		}
		m.History.Add(r.Node, r.Time, r.Counters)
		if gap := m.addRoutes(r); gap != "" {
			m.RouteGaps[r.Node] = gap
		}
		m.addPods(r)
		r.Workloads = addSeenPorts(r, previous[r.Node])
		r.Services, r.Counters = nil, traffic.Counters{}
		r.Plaintext = datePlaintext(r, previous[r.Node], time.Now())
		if last, ok := previous[r.Node]; ok && r.Time.IsZero() {
			last.Problems = r.Problems
			r = last
		}
		m.Nodes[i], names[i] = r, r.Node
	}
	for _, h := range m.listHistories() {
		h.Retain(names)
	}
}

func (m *Mesh) listHistories() []*traffic.History {
	return []*traffic.History{&m.History, &m.Routes, &m.retried, &m.pods, &m.open}
}
