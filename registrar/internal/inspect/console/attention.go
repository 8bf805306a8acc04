package console

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/diagnosis"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// shownCallers limits the callers that a row names.
const shownCallers = 3

// attention is a row of "Needs attention". It has one cause.
type attention struct {
	// State decides the row's color, and is idle for a note. Badge names its kind.
	State   state
	Badge   string
	Callers list[*edge]
	// Subject links to the page of Service, unless that is empty.
	Service, Subject string
	Cause            string
	// Details are the lines under Cause, such as its probable effects.
	Details []string
	// Figure is emphasized, and Unit follows it, as in "33%" and "of 6.0/s".
	Figure, Unit string
	// Spark may be nil.
	Spark *sparkline
	// Action is the text of a button that leads to URL. It may be empty.
	Action, URL string

	// port is empty if the mesh does not know it.
	port *portView
	// edges are the affected calls, and services are those on whose pages the row appears.
	edges    []*edge
	services []string
	// kind is empty unless the row is from the diagnosis.
	kind diagnosis.Kind
	// fault is podFault.formatSubject for the row of an injected fault.
	fault string
}

// newAttention returns a row for the port that target calls. Its button explains the call of the first caller that has a name.
func (v *view) newAttention(target *edge, callers ...string) attention {
	a := attention{Subject: target.Target(), port: cmp.Or(v.findPort(target), &portView{})}
	if !target.Stray {
		a.Service, a.services = target.Service, []string{target.Service}
	}
	for _, caller := range callers {
		if e := v.edges[edgeKey{caller, target.Service, target.Port, target.Stray}]; e != nil {
			a.edges = append(a.edges, e)
			a.services = append(a.services, e.findCallerCard().name)
		}
	}
	a.Callers = truncateList(shownCallers, a.edges)
	if i := slices.IndexFunc(a.edges, (*edge).HasCaller); i >= 0 {
		a.Action, a.URL = "Explain", a.edges[i].ExplainURL()
	} else if a.port.Pods > 0 || a.port.Rate() > 0 {
		a.Action, a.URL = "Pods", formatServiceURL(a.Service)+"#pods"
	}
	return a
}

// newPortAttention returns a row about a port as a whole.
func (v *view) newPortAttention(p *portView, s state, badge, cause string) attention {
	a := v.newAttention(&edge{Service: p.Service, Port: p.Port})
	a.State, a.Badge, a.Cause = s, badge, cause
	return a
}

// addObservations adds what check cannot see in failed calls, between the diagnosis and its notes.
func (v *view) addObservations(usual baselines) {
	v.addOutliers()
	v.promoteFailingPods()
	v.addHiddenFailures()
	v.addSlowPorts(usual)
	for _, p := range v.listPorts() {
		if p.FailedOverTo != "" && !p.Imported {
			a := v.newPortAttention(p, warning, "failover", "its calls go to the peer "+p.FailedOverTo)
			a.Figure, a.Unit = fmt.Sprint(p.Ready), "of "+text.FormatCount(p.Pods, "pod")
			v.attention = append(v.attention, a)
		}
	}
	v.addBypasses()
	v.attention = append(v.selectAlarms(), slices.DeleteFunc(slices.Clone(v.attention), func(a attention) bool { return a.State != idle })...)
}

// promoteFailingPods puts the row of a failing pod before the row of its port's errors, because it says more.
func (v *view) promoteFailingPods() {
	for i, pod := range v.attention {
		if pod.kind != "" || pod.State != failing {
			continue
		}
		if first := slices.IndexFunc(v.attention[:i], func(a attention) bool { return a.port == pod.port && a.kind == diagnosis.Application }); first >= 0 {
			copy(v.attention[first+1:i+1], v.attention[first:i])
			v.attention[first] = pod
		}
	}
}

// addBypasses adds a row for each namespace whose pods have connections that are older than the label.
func (v *view) addBypasses() {
	const cause = "connected before both joined the mesh: "
	byNamespace := map[string][]*edge{}
	for _, e := range v.sortedEdges {
		if e.bypass != nil {
			byNamespace[e.bypass.Namespace] = append(byNamespace[e.bypass.Namespace], e)
			e.addWhy(cause + e.bypass.SuggestFix())
		}
	}
	for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		edges := byNamespace[namespace]
		a := v.newAttention(edges[0], edges[0].Caller)
		var found []status.Bypass
		var open uint64
		for _, e := range edges {
			found, open = append(found, *e.bypass), open+e.Bypassing
			a.services = append(a.services, e.listServices()...)
		}
		summary := status.SummarizeBypasses(found)
		if len(edges) > 1 {
			a.Callers, a.Service, a.edges = list[*edge]{}, "", edges
			a.Subject, a.Details = "Clients in "+namespace, []string{cmp.Or(summary.Detail, summary.Cause)}
			a.Action, a.URL = "", ""
		}
		a.State, a.Badge, a.Cause, a.Figure = plaintext, plaintext.String(), cause+summary.Fix, fmt.Sprint(open, " open")
		v.attention = append(v.attention, a)
	}
}

// addUnlessExplained adds a row. If the port's fault explains it, it only adds the effects to the fault's row, which is gone if
// the fault has ended.
func (v *view) addUnlessExplained(a attention, isExplained bool, effects ...string) {
	if !isExplained {
		v.attention = append(v.attention, a)
		return
	}
	subject := a.port.faults[0].formatSubject()
	if i := slices.IndexFunc(v.attention, func(o attention) bool { return o.fault == subject }); i >= 0 {
		v.attention[i].Details = append(v.attention[i].Details, effects...)
		v.attention[i].services = append(v.attention[i].services, a.services...)
	}
}

// selectAlarms returns the rows that are not notes.
func (v *view) selectAlarms() []attention {
	return slices.DeleteFunc(slices.Clone(v.attention), func(a attention) bool { return a.State == idle })
}

// selectAttention returns the rows that match, and how many of them are not notes. The limit applies to each badge, so that
// many rows of one kind hide no other kind.
func (v *view) selectAttention(limit int, match func(attention) bool) (out list[attention], alarms int) {
	counts := map[string]int{}
	for _, a := range v.attention {
		if !match(a) {
			continue
		}
		if a.State != idle {
			alarms++
		}
		if counts[a.Badge]++; counts[a.Badge] > limit {
			out.More++
		} else {
			out.Rows = append(out.Rows, a)
		}
	}
	return out, alarms
}
