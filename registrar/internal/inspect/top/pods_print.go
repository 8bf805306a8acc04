package top

import (
	"fmt"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// podLine is a line of the table for ByPod: one of a pod's ports, or a pod without any.
type podLine struct {
	pod  *PodRow
	port Row
	// isFirst is set for the line that shows what belongs to the whole pod.
	isFirst bool
}

func (r Report) listPodLines() (lines []podLine) {
	for i, pod := range r.Pods {
		if len(pod.Ports) == 0 {
			lines = append(lines, podLine{pod: &r.Pods[i], isFirst: true})
		}
		for j, port := range pod.Ports {
			lines = append(lines, podLine{&r.Pods[i], port, j == 0})
		}
	}
	return lines
}

// listPodColumns returns all percentiles for a service. Otherwise the pods' usage takes their place.
func (r Report) listPodColumns() []column[podLine] {
	ofPod := func(format func(*PodRow) string) func(podLine) string {
		return func(l podLine) string {
			if !l.isFirst {
				return " "
			}
			return format(l.pod)
		}
	}
	out := []column[podLine]{
		{"NAMESPACE", false, func(l podLine) string { return l.pod.Namespace }},
		{"POD", false, func(l podLine) string { return l.pod.Pod }},
		{"NODE", false, func(l podLine) string { return l.pod.Node }},
		{"PORT", true, func(l podLine) string { return l.port.portText }},
		{"CALLS/s", true, func(l podLine) string { return l.port.Rate.format(1) }},
		{"FAILED%", true, func(l podLine) string { return l.port.formatFailed() }},
		{"P50(ms)", true, func(l podLine) string { return l.port.P50.format(1) }},
		{"P95(ms)", true, func(l podLine) string { return l.port.P95.format(1) }},
		{"P99(ms)", true, func(l podLine) string { return l.port.P99.format(1) }},
		{"OPEN", true, func(l podLine) string { return l.port.Open.format(0) }},
		{"BYTES/s", true, func(l podLine) string { return l.port.Bytes.formatBytes() }},
		{"SENT/s", true, ofPod((*PodRow).formatRequests)},
		{"OUTBOUND", true, ofPod(func(p *PodRow) string { return p.Outbound.format(0) })},
		{"INBOUND", true, ofPod(func(p *PodRow) string { return p.Inbound.format(0) })},
	}
	omitted := []string{"P50(ms)", "P99(ms)"}
	if r.query.Service != "" {
		omitted = []string{"SENT/s", "OUTBOUND", "INBOUND"}
	}
	if !slices.ContainsFunc(r.listPodLines(), func(l podLine) bool { return l.port.Open != Number{} }) {
		omitted = append(omitted, "OPEN", "BYTES/s")
	}
	if r.query.Namespace != "" {
		omitted = append(omitted, "NAMESPACE")
	}
	return slices.DeleteFunc(out, func(c column[podLine]) bool { return slices.Contains(omitted, c.header) && !r.query.sortsBy(c.header) })
}

// isIdle has the same result for all lines of a pod.
func (l podLine) isIdle() bool {
	p := l.pod
	isQuiet := p.formatRequests() == "0" && p.Outbound == newNumber(0) && p.Inbound == newNumber(0) && len(p.Exceeds) == 0
	return isQuiet && !slices.ContainsFunc(p.Ports, func(r Row) bool { return !r.isIdle() || r.fault != nil })
}

func (l podLine) formatNotes() string {
	var notes []string
	if l.port.Plaintext {
		notes = append(notes, "outside the mesh")
	} else if len(l.port.Failures) > 0 {
		notes = append(notes, l.port.Failures[0].String())
	}
	for _, r := range l.port.Refusals {
		notes = append(notes, l.port.Refused.format(1)+"/s refused: "+r.Description)
	}
	if l.port.outlier == reading.SlowPod {
		notes = append(notes, "slow")
	}
	if l.port.fault != nil {
		notes = append(notes, "injected fault "+l.port.fault.String())
	}
	for _, r := range l.port.Settings.SelectStates(setting.Active) {
		notes = append(notes, r.String())
	}
	if l.isFirst && l.pod.Stalled.value > 0 {
		notes = append(notes, l.pod.Stalled.format(0)+" stalled")
	}
	if l.isFirst && len(l.pod.Exceeds) > 0 {
		notes = append(notes, "exceeds "+l.pod.formatExceeded())
	}
	return strings.Join(notes, "; ")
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
		lines = append(lines, fmt.Sprintf("pod %s/%s overloads %s:", p.Namespace, p.Pod, p.Node),
			gap+fmt.Sprintf("it exceeds its share of %s, with %s requests/s and %.0f connections: run kubectl portolan check",
				p.formatExceeded(), p.formatRequests(), p.Outbound.value+p.Inbound.value))
	}
	return lines
}
