package check

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ProtocolFacts holds what a node knows about the raw TCP ports that carry HTTP.
type ProtocolFacts struct {
	// Unmarked are the ports that the node's pods have called. Err is why they are unknown.
	Unmarked []status.UnmarkedPort
	Err      error
	// Raw are the sorted namespaces whose HTTP ports have raw TCP connections from before their mark. RawProblems name the pods
	// whose connections are unknown.
	Raw, RawProblems []string
	// HTTPPorts holds the namespaces' values of annotation.KeyHTTPPorts.
	HTTPPorts map[string]string
}

// checkProtocols reports the Service ports that carry HTTP without declaring it, and mistakes in annotation.KeyHTTPPorts.
func checkProtocols(node NodeFacts) *Result {
	f, doc := node.Protocols, node.Status
	if len(f.Unmarked)+len(f.HTTPPorts)+len(f.Raw)+len(f.RawProblems) == 0 && f.Err == nil {
		return nil
	}
	out := &Result{Unmarked: f.Unmarked, Warnings: wrapMessages(f.RawProblems...)}
	if f.Err != nil {
		out.Warnings = append(out.Warnings, Finding{Cause: doc.Node + " cannot observe which ports carry HTTP", Detail: text.OneLine(f.Err.Error())})
	}
	for _, namespace := range slices.Sorted(maps.Keys(f.HTTPPorts)) {
		valid, invalid := annotation.ParseHTTPPorts(f.HTTPPorts[namespace])
		for _, err := range invalid {
			out.Problems = append(out.Problems, newFinding(namespace, model.NewKeyProblem(model.ReasonInvalid, model.SeverityError, err)))
		}
		for _, entry := range valid {
			if why := explainUnusedEntry(namespace, entry, doc.KubeServices); !why.IsZero() && doc.KubeServicesProblem == "" {
				why.Cause = fmt.Sprintf("%q in %s has no effect, because %s", entry, annotation.KeyHTTPPorts, why.Cause)
				out.Warnings = append(out.Warnings, newFinding(namespace, why))
			}
		}
	}
	for _, namespace := range f.Raw {
		out.Warnings = append(out.Warnings, newFinding(namespace, model.Problem{
			Cause: "ports that are now HTTP still have raw TCP connections, whose requests the mesh does not see",
			Fix:   "to make the clients connect again, run kubectl portolan reconnect --outdated -n " + namespace,
		}))
	}
	out.Warnings = append(limitLines(out.Warnings), listHTTPWarnings(f.Unmarked)...)
	return out
}

// explainUnusedEntry returns why an entry of a namespace's annotation selects no HTTP port, or zero if it selects one.
func explainUnusedEntry(namespace string, entry annotation.PortSelector, services []status.KubeService) model.Problem {
	var hasServices bool
	why := model.Problem{Cause: "it matches no Service port", Fix: "write a Service's name, its port rather than the targetPort, or *:NAME for a port's name"}
	for _, s := range services {
		name, ok := strings.CutPrefix(s.Service, namespace+"/")
		hasServices = hasServices || ok
		for _, p := range s.Ports {
			switch {
			case !ok || !entry.Matches(name, p.Name, p.Port):
			case !s.Carried && !s.Headless && !p.SharesHeadless:
				why = s.Reason.WithEffect("the mesh does not carry " + name)
			case p.Protocol == port.TCP.String() && p.Overruled != "":
				why = model.Problem{Cause: fmt.Sprintf("port %d of %s is %s", p.Port, name, p.Overruled)}
			case p.Protocol == port.TCP.String():
				why = model.Problem{Cause: fmt.Sprintf("port %d of %s is marked as raw TCP", p.Port, name), Fix: suggestOverride(entry, name, p.Port)}
			default:
				return model.Problem{}
			}
		}
	}
	if !hasServices {
		return model.Problem{Cause: "the namespace has no Services, or lacks the label " + annotation.KeyServices + "=true"}
	}
	return why
}

// suggestOverride returns the fix for an entry whose port is declared as raw TCP.
func suggestOverride(entry annotation.PortSelector, service string, number uint16) string {
	fix := "change its appProtocol, or its pods' " + annotation.KeyPorts
	if entry.OverridesName() {
		return fix
	}
	return fmt.Sprintf("write %s:%d to override the port's name, or %s", service, number, fix)
}

// listHTTPWarnings returns warnings rather than notes, because every request to such a port could fail unnoticed.
func listHTTPWarnings(ports []status.UnmarkedPort) (warnings []Finding) {
	for _, m := range status.PlanMarkings(ports) {
		warnings = append(warnings, newFinding(m.Namespace, m.Advise()))
	}
	return limitLines(warnings)
}

// mergeProtocols replaces the nodes' advice, because another node may have seen another protocol.
func mergeProtocols(results []Result, nodes int) Result {
	var ports []status.UnmarkedPort
	replaced := map[string]bool{}
	for _, r := range results {
		ports = append(ports, r.Unmarked...)
		for _, f := range listHTTPWarnings(r.Unmarked) {
			replaced[f.String()] = true
		}
	}
	out := mergeFindings(results, nodes)
	// A registrar of v0.6.0 words its advice differently, and gives it for each port.
	isReplaced := func(f Finding) bool { return replaced[f.String()] || strings.Contains(f.Cause, status.UnmarkedEffect) }
	out.Warnings = append(slices.DeleteFunc(out.Warnings, isReplaced), listHTTPWarnings(ports)...)
	return out
}
