package explain

import (
	"fmt"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// checkPods checks that the load assignment contains a pod that can serve the call.
func (f Facts) checkPods(t callTarget) finding {
	s := finding{step: podsStep}
	serving, failing, ejected := 0, 0, 0
	var closest, why string
	rank := 0
	for _, p := range f.Pods {
		reason, near := f.explainWithheld(p)
		if reason == "" {
			serving++
			state := "receives requests"
			if f.isEjected(t, p.Name) {
				state = "is ejected"
				ejected++
			}
			s.notes = append(s.notes, p.formatLocation()+": "+state)
			continue
		}
		s.notes = append(s.notes, p.formatLocation()+": "+reason)
		if near == rankFailing {
			failing++
		}
		if near > rank {
			closest, why, rank = p.Name, reason, near
		}
	}
	r := f.Service.Route
	ejected = countAvoided(ejected, serving+failing)
	s.text = fmt.Sprintf("%d of %d receive requests for port %d", serving-ejected, len(f.Pods), r.Port) + formatEjected(ejected)
	switch {
	case serving > 0 && failing > 0:
		return s.fail(fmt.Sprintf("some calls fail, because %d of %d pods of %s cannot serve port %d", failing, serving+failing, f.Service.Name, r.Port), closest+": "+why).
			observe("%d of %d pods of %s cannot serve port %d", failing, serving+failing, f.Service.Name, r.Port)
	case serving > 0:
		return s
	case t.peer != "":
		return s.observe("the mesh %s currently has no ingress for %s", t.peer, t.description).
			failAsObserved("check the connection to that mesh with `registrar status`")
	case closest == "":
		return s.observe("%s no longer has any pods for port %d", f.Service.Name, r.Port).failAsObserved("").suggest("start a pod that advertises the port")
	case len(f.Pods) > 1:
		why += fmt.Sprintf(" (%d more below)", len(f.Pods)-1)
	}
	return s.observe("no pod of %s serves port %d", f.Service.Name, r.Port).failAsObserved(closest + ": " + why)
}

func (p Pod) formatLocation() string {
	text := p.Name
	if p.Address.IsValid() {
		text += " " + p.Address.String()
	}
	if p.Node != "" {
		text += " on " + p.Node
	}
	return text + formatRuntimeClass(p.RuntimeClass)
}

// explainExcluded returns why a pod is excluded for all of its ports, or "" if it is not.
func (f Facts) explainExcluded(p Pod) string {
	switch {
	case p.Outside && p.Fault == "" && p.Unmanaged:
		return "it is not in the mesh: " + f.explainUnmanaged(p)
	case p.Outside:
		return "it is not in the mesh: " + p.Fault
	case p.Rival != "" && !p.Assigned:
		return fmt.Sprintf("its address %s belongs to %s: delete whichever pod is no longer running", p.Address, p.Rival)
	}
	return ""
}

// explainWithheld returns why a pod gets no requests for the port or cannot serve them, or "" if it serves them. near
// is higher the closer the pod is to serving. The verdict names the closest pod.
func (f Facts) explainWithheld(p Pod) (why string, near int) {
	r := f.Service.Route
	switch {
	case p.Outside:
		return f.explainExcluded(p), 2
	case p.Protocol == "":
		why = fmt.Sprintf("it does not advertise port %d", r.Port)
		if p.Fault != "" {
			return why + ": " + p.Fault, 2
		}
		return why, 1
	case (p.Protocol == tcp) != (r.Protocol == tcp):
		return fmt.Sprintf("it advertises port %d as %s, but the service uses %s: declare the same protocol on all pods", r.Port, p.Protocol, r.Protocol), 3
	case p.Health == model.Draining.String():
		return "it is terminating and receives no new requests: wait for its replacement", 3
	case p.Health != model.Healthy.String() && mayBeSandboxed(p.RuntimeClass):
		return f.explainUnhealthy(p) + "; " + checkRuntime(p.RuntimeClass).format(), 4
	case p.Health != model.Healthy.String():
		return f.explainUnhealthy(p), 4
	case f.explainExcluded(p) != "":
		return f.explainExcluded(p), 5
	case !p.Assigned:
		return "the registrar has not added it to the endpoints yet: try again", 5
	case p.Fault != "":
		return p.Fault, rankFailing
	}
	return "", 0
}

// rankFailing is the rank of a pod that gets requests but cannot serve them.
const rankFailing = 6

// tcp is the only protocol that cannot share a port with another protocol.
const tcp = "tcp"

func (f Facts) explainUnhealthy(p Pod) string {
	switch {
	case p.Fault != "":
		return p.Fault
	case p.Unmanaged:
		return f.explainUnmanaged(p)
	case f.CallsOnePod():
		return fmt.Sprintf("nothing listens on the port at an address that the mesh uses: run `registrar status` on %s", p.Node)
	}
	return fmt.Sprintf("it is not Ready, or nothing listens on the port: run `registrar status` on %s for details", p.Node)
}

// explainUnmanaged returns the problem of a pod on a node without a registrar.
func (f Facts) explainUnmanaged(p Pod) string {
	return fmt.Sprintf("no registrar is Ready on %s, so the pod's ports are not published: kubectl -n %s get pods -o wide --field-selector spec.nodeName=%s",
		p.Node, f.Namespace, p.Node)
}
