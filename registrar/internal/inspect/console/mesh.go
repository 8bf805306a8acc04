package console

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// mesh holds the state of all nodes. Views share the services and the readings, which therefore must not be modified.
type mesh struct {
	services []reading.Service
	// nodes holds each node's last response with its current problems, and without its services and counters.
	nodes   map[string]reading.Reading
	history traffic.History
	err     error
}

// add records new readings and drops nodes that have none. If err is not nil, the previous state is kept, but the
// rates become unknown.
func (m *mesh) add(readings []reading.Reading, err error) {
	if m.err = err; err != nil {
		for name := range m.nodes {
			m.history.Add(name, time.Time{}, traffic.Counters{})
		}
		return
	}
	nodes := map[string]reading.Reading{}
	for _, r := range readings {
		if r.Services != nil {
			for _, s := range r.Services {
				slices.SortFunc(s.Pods, func(a, b reading.Pod) int { return cmp.Or(cmp.Compare(a.Name, b.Name), cmp.Compare(a.Node, b.Node)) })
			}
			m.services = r.Services
		}
		m.history.Add(r.Node, r.Time, r.Counters)
		r.Services, r.Counters = nil, traffic.Counters{}
		if last, ok := m.nodes[r.Node]; ok && r.Time.IsZero() {
			last.Problems = r.Problems
			r = last
		}
		nodes[r.Node] = r
	}
	m.nodes = nodes
	m.history.Retain(slices.Collect(maps.Keys(nodes)))
}

// buildView returns a snapshot for the pages.
func (m *mesh) buildView() *view {
	v := &view{
		services: map[string]*serviceView{}, byName: map[string]*serviceView{}, edges: map[edgeKey]*edge{},
		podProblems: map[string][]string{}, measured: m.history.Measured(), time: time.Now(),
	}
	if m.err != nil {
		v.problem = m.err.Error()
	}
	for _, name := range slices.Sorted(maps.Keys(m.nodes)) {
		v.nodes = append(v.nodes, m.nodes[name])
		v.incomplete = v.incomplete || !m.history.IsNodeMeasured(name)
		maps.Copy(v.podProblems, m.nodes[name].PodProblems)
	}
	v.addServices(m.services)
	v.addAccess(v.nodes)
	for _, flow := range m.history.Flows() {
		v.addFlow(flow)
	}
	for _, r := range m.history.Refusals() {
		v.addRefusal(r)
	}
	v.addOutsideCalls()
	v.sortAll()
	return v
}
