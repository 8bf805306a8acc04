package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// UnmarkedEffect ends the cause of the advice for unmarked ports.
const UnmarkedEffect = ", so the mesh sees neither "

// UnmarkedPort is a raw TCP port of a Kubernetes Service that an entry of annotation.KeyHTTPPorts would make HTTP, with the
// connections that were observed.
type UnmarkedPort struct {
	// Service is namespace/name.
	Service string `json:"service"`
	Port    uint16 `json:"port"`
	// With are the entries that must be marked together, because their Services lead to the same port of a pod. It is empty if the
	// connections were to this Service's ClusterIP.
	With []string `json:"with,omitempty"`
	// Target is the number of that pod's port.
	Target uint16 `json:"target,omitempty"`
	// Annotation is the namespace's value of annotation.KeyHTTPPorts. It is nil if there is none, or the port does not carry HTTP.
	Annotation *string `json:"annotation,omitempty"`
	model.Observation
}

// CarriesHTTP reports whether connections were observed, and all of them were HTTP.
func (p UnmarkedPort) CarriesHTTP() bool { return p.HTTP1+p.HTTP2 > 0 && p.Other == 0 }

// Namespace returns the Service's namespace.
func (p UnmarkedPort) Namespace() string {
	namespace, _, _ := strings.Cut(p.Service, "/")
	return namespace
}

// IsSamePort reports whether both are the same port of the same Service.
func (p UnmarkedPort) IsSamePort(other UnmarkedPort) bool {
	return p.Service == other.Service && p.Port == other.Port
}

// FormatEntry returns the entry that marks the port.
func (p UnmarkedPort) FormatEntry() string {
	_, name, _ := strings.Cut(p.Service, "/")
	return fmt.Sprintf("%s:%d", name, p.Port)
}

// SumUnmarked returns the sorted ports, and adds up the observations of those that are otherwise equal.
func SumUnmarked(ports []UnmarkedPort) (sums []UnmarkedPort) {
	compare := func(a, b UnmarkedPort) int {
		return cmp.Or(cmp.Compare(a.Service, b.Service), cmp.Compare(a.Port, b.Port), slices.Compare(a.With, b.With))
	}
	for _, p := range slices.SortedStableFunc(slices.Values(ports), compare) {
		if last := len(sums) - 1; last >= 0 && compare(sums[last], p) == 0 {
			sums[last].Add(p.Observation)
		} else {
			sums = append(sums, p)
		}
	}
	return sums
}

// Marking is the advice for the unmarked ports of one namespace.
type Marking struct {
	Namespace string `json:"namespace"`
	// Ports are the sorted ports on which only HTTP was seen.
	Ports []UnmarkedPort `json:"ports"`
	// Command marks all but the last Omitted of them, for which the annotation has no room. It is empty if none fits.
	Command string `json:"command,omitempty"`
	Omitted int    `json:"omitted,omitempty"`
}

// PlanMarkings returns the advice for the observations of any number of nodes, sorted by namespace.
func PlanMarkings(ports []UnmarkedPort) (out []Marking) {
	byNamespace := map[string][]UnmarkedPort{}
	for _, p := range ports {
		byNamespace[p.Namespace()] = append(byNamespace[p.Namespace()], p)
	}
	for _, namespace := range slices.Sorted(maps.Keys(byNamespace)) {
		m := Marking{Namespace: namespace, Ports: selectHTTPPorts(byNamespace[namespace])}
		if len(m.Ports) > 0 {
			m.planCommand(byNamespace[namespace])
			out = append(out, m)
		}
	}
	return out
}

// selectHTTPPorts returns the sums of one namespace's ports on which no node has seen another protocol.
func selectHTTPPorts(ports []UnmarkedPort) []UnmarkedPort {
	hasOther := map[string]bool{}
	for _, p := range ports {
		hasOther[p.FormatEntry()] = hasOther[p.FormatEntry()] || p.Other > 0
	}
	var selected []UnmarkedPort
	for _, p := range ports {
		if p.CarriesHTTP() && !hasOther[p.FormatEntry()] && !slices.ContainsFunc(p.With, func(entry string) bool { return hasOther[entry] }) {
			selected = append(selected, UnmarkedPort{Service: p.Service, Port: p.Port, Observation: p.Observation})
		}
	}
	return SumUnmarked(selected)
}

// planCommand sets Command and Omitted. The command has --overwrite only if a node has reported the annotation. Otherwise kubectl
// refuses to replace entries that are unknown here, such as those that a registrar of v0.6.0 does not report.
func (m *Marking) planCommand(reported []UnmarkedPort) {
	entries, overwrite := listEntries(reported)
	room := annotation.MaxHTTPPorts - len(entries)
	for _, p := range m.Ports {
		switch entry := p.FormatEntry(); {
		case slices.Contains(entries, entry): // a node has not seen the new annotation yet
		case room > 0:
			entries, room = append(entries, entry), room-1
		default:
			m.Omitted++
		}
	}
	if m.Omitted == len(m.Ports) {
		return
	}
	m.Command = "kubectl annotate namespace " + m.Namespace
	if overwrite {
		m.Command += " --overwrite"
	}
	m.Command += " " + annotation.KeyHTTPPorts + "=" + quoteForShell(strings.Join(entries, ","))
}

// listEntries returns the distinct entries of the reported annotations, which differ while a change spreads. It keeps a mistyped entry
// for its owner to correct, unless a terminal could not show it.
func listEntries(reported []UnmarkedPort) (entries []string, exists bool) {
	values, isListed := map[string]bool{}, map[string]bool{"": true}
	for _, p := range reported {
		if p.Annotation != nil {
			values[*p.Annotation] = true
		}
	}
	for _, value := range slices.Sorted(maps.Keys(values)) {
		for entry := range strings.SplitSeq(value, ",") {
			if entry = text.OneLine(entry); !isListed[entry] && text.Escape(entry) == entry {
				entries, isListed[entry] = append(entries, entry), true
			}
		}
	}
	return entries, len(values) > 0
}

func quoteForShell(value string) string {
	if strings.Trim(value, "abcdefghijklmnopqrstuvwxyz0123456789-:,") == "" {
		return value
	}
	return "'" + strings.ReplaceAll(value, "'", `'\''`) + "'"
}

// Describe says what was observed.
func (m Marking) Describe() string {
	names := make([]string, len(m.Ports))
	for i, p := range m.Ports {
		names[i] = p.FormatEntry()
	}
	if len(names) == 1 {
		return names[0] + " carries HTTP as raw TCP" + UnmarkedEffect + "its requests nor their errors"
	}
	return text.JoinNames(names) + " carry HTTP as raw TCP" + UnmarkedEffect + "their requests nor their errors"
}

// DescribeOmitted returns the advice for the ports that Command omits, or "".
func (m Marking) DescribeOmitted() string {
	if m.Omitted == 0 {
		return ""
	}
	return fmt.Sprintf("%s can have %d entries, which leaves no room for %s, so set appProtocol on those or remove entries",
		annotation.KeyHTTPPorts, annotation.MaxHTTPPorts, text.FormatCount(m.Omitted, "port"))
}

// Advise returns the description and the fix. The command is last, so that it is easy to copy.
func (m Marking) Advise() model.Problem {
	if m.Command == "" {
		return model.Problem{Cause: m.Describe(), Fix: m.DescribeOmitted()}
	}
	return model.Problem{Cause: m.Describe(), Detail: m.DescribeOmitted(), Fix: "to treat new connections as HTTP, run " + m.Command}
}
