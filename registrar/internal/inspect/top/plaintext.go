package top

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// encryption holds what is known about the transport of the selected calls. The lists are sorted.
type encryption struct {
	// These ports have calls to endpoints outside the mesh, or to another mesh, or have accepted or refused plaintext.
	forwarding, imported, accepting, refusing []string
	// unsureNodes may have plaintext that they do not report.
	unsureNodes []string
	hasCalls    bool
	// dialed holds the service ports that lead to accepting and refusing. Envoy does not see these connections.
	dialed []traffic.Flow
}

// measureEncryption covers the selected ports, the backends of their routes, and a namespace's calls to other namespaces.
func (m *Monitor) measureEncryption(q Query, now time.Time) (e encryption) {
	outgoing := q
	outgoing.outgoing = q.Namespace != "" && q.Service == ""
	backends := m.indexBackends(q)
	isSelected := func(f traffic.Flow) bool {
		return q.selects(f) || outgoing.selects(f) || backends[traffic.Flow{Caller: f.Caller, Service: f.Service, Port: f.Port}]
	}
	flows, _ := m.mesh.ListCalls()
	for _, s := range flows {
		if !isSelected(s.Flow) || s.Rate() == 0 && s.Open == 0 {
			continue
		}
		e.hasCalls = true
		if s.Plaintext {
			e.forwarding = addPortName(e.forwarding, s.Flow)
		} else if m.isImported(s.Service) { // the other mesh decides whether its port uses TLS, and the metrics do not say
			e.imported = addPortName(e.imported, s.Flow)
		}
	}
	fronts := m.mesh.IndexFronts()
	var bypassed []traffic.Flow
	for _, node := range m.mesh.Nodes {
		for _, b := range node.Bypasses {
			if f := findBypassFlow(b); isSelected(f) {
				bypassed = append(bypassed, traffic.Flow{Service: f.Service, Port: f.Port})
			}
		}
		for _, c := range node.Plaintext {
			f := traffic.Flow{Service: c.Service, Port: strconv.Itoa(int(c.Port)), Inbound: true}
			if !slices.ContainsFunc(fronts.ListPorts(f), q.selects) {
				continue
			}
			if c.Open > 0 || now.Sub(c.LastAdmitted) < traffic.RateWindow {
				e.accepting = addPortName(e.accepting, f)
				e.dialed = append(e.dialed, fronts.ListPorts(f)...)
			}
			if now.Sub(c.LastRefused) < traffic.RateWindow {
				e.refusing = addPortName(e.refusing, f)
				e.dialed = append(e.dialed, fronts.ListPorts(f)...)
			}
		}
		if !m.mesh.History.IsNodeMeasured(node.Node) || mayOmitPlaintext(node, q.Namespace) {
			e.unsureNodes = traffic.AddNames(e.unsureNodes, node.Node)
		}
	}
	for _, f := range bypassed {
		if len(e.accepting) == 0 || !slices.Contains(e.dialed, f) { // otherwise the server's node has named it by the pod's port
			e.accepting = addPortName(e.accepting, f)
		}
	}
	return e
}

// isImported reports whether a flow's service belongs to another mesh. The metrics omit its mesh, and it has no namespace.
func (m *Monitor) isImported(service string) bool {
	return !strings.Contains(service, "/") && slices.ContainsFunc(m.mesh.Services, func(s reading.Service) bool { return strings.HasPrefix(s.Key, service+"@") })
}

// mayOmitPlaintext reports whether a node may have failed to inspect the connections of a namespace's pods.
func mayOmitPlaintext(node reading.Reading, namespace string) bool {
	isSelected := func(pod string) bool {
		own, _ := splitKey(pod)
		return namespace == "" || own == namespace
	}
	for pod, problems := range node.PodProblems { // a registrar of v0.6.0 does not send Uncounted
		if isSelected(pod) && slices.Contains(problems, reading.PlaintextNotCounted) {
			return true
		}
	}
	return len(node.Problems) > 0 || slices.ContainsFunc(node.Uncounted, isSelected)
}

func findBypassFlow(b status.Bypass) traffic.Flow {
	return traffic.Flow{Caller: b.Caller, Service: b.Service, Port: strconv.Itoa(int(b.Address.Port()))}
}

func addPortName(names []string, f traffic.Flow) []string {
	if f.Port == "" || f.Port == "0" { // the port is unknown
		return traffic.AddNames(names, f.Service)
	}
	return traffic.AddNames(names, f.Service+":"+f.Port)
}

// FormatEncryption returns the last line, which says whether the selected calls are encrypted. Each kind of plaintext has a line.
func (r Report) FormatEncryption() []string {
	switch e := r.encryption; {
	case r.query.Outside != nil:
		return []string{"encrypted: unknown, because the mesh neither encrypts nor reads these connections"}
	case len(e.forwarding)+len(e.accepting) > 0:
		return slices.Concat(r.formatNames("encrypted: no, calls to %s go to endpoints outside the mesh", e.forwarding),
			r.formatNames("encrypted: no, %s accepted plaintext connections (see access)", e.accepting))
	case len(e.unsureNodes) > 0:
		return r.formatNames("encrypted: unknown, because the data of %s may be incomplete (see check)", e.unsureNodes)
	case len(e.imported) > 0:
		return r.formatNames("encrypted: unknown for the calls to %s in another mesh (see explain)", e.imported)
	case !e.hasCalls:
		return []string{"encrypted: unknown, because no calls were measured"}
	}
	return []string{"encrypted: yes, all measured calls use mutual TLS; calls that leave the mesh are not covered (see --outside)"}
}

// formatNames returns one line with the names in place of %s, or nothing without names.
func (r Report) formatNames(format string, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	message, room := text.JoinNames(names), r.width-len(format)+len("%s")
	if len(message) > room && len(names) > 1 {
		message = fmt.Sprintf("%s and %d more", names[0], len(names)-1)
	}
	return []string{makePrintable(fmt.Sprintf(format, shortenText(message, room)))}
}
