package routes

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// parent decides to which ports of one parent a route applies.
type parent struct {
	model.RouteTarget
	// spec is only set for a Kubernetes Service.
	spec services.Spec
}

// attach accepts or refuses a route, and sets its port if it names one.
func (p parent) attach(a *attachment) {
	field := fmt.Sprintf("spec.parentRefs[%d]", a.ref.Index)
	a.status.Accepted = newCondition(Accepted, "The route applies to %s", p.RouteTarget)
	if namespace := a.route.Key.Namespace; namespace != p.Service.Namespace {
		a.status.Accepted.Message += " for the mesh's callers in namespace " + namespace
	}
	switch {
	case a.ref.Problem != "":
		a.refuse(Condition{Reason: NoMatchingParent, Message: a.ref.Problem})
	case p.Kind == model.KubeTarget && !p.spec.Labeled:
		a.refuse(newCondition(NoMatchingParent, "%s: the namespace of %s does not use the mesh; run kubectl label namespace %s aether.io/services=true",
			field, p.RouteTarget, p.Service.Namespace))
	case p.Kind == model.KubeTarget && !p.spec.Exists:
		a.refuse(newCondition(NoMatchingParent, "%s.name: %s does not exist; create it, or correct the name", field, p.RouteTarget))
	case p.findUnusable() != "":
		a.refuse(newCondition(UnsupportedValue, "%s.name: %s %s", field, p.RouteTarget, describeUnusable(p.findUnusable())))
	case len(a.route.Problems) > 0:
		a.refuse(Condition{Reason: UnsupportedValue, Message: joinProblems(a.route.Problems)})
	case p.Kind == model.MeshTarget && a.ref.Section != "":
		a.refuse(newCondition(NoMatchingParent, "%s.sectionName: %q selects nothing, because the ports of a MeshService have no names; use port", field, a.ref.Section))
	case p.Kind == model.MeshTarget && a.namesPort():
		a.ports = []uint16{a.ref.Port}
	case a.namesPort():
		p.attachToNamed(a, field)
		p.refuseOtherPods(a) // before the route can claim the port
	}
}

func (p parent) attachToNamed(a *attachment, field string) {
	i := slices.IndexFunc(p.spec.Ports, func(s services.PortSpec) bool {
		return (a.ref.Port == 0 || s.Number == a.ref.Port) && (a.ref.Section == "" || s.Name == a.ref.Section)
	})
	named := fmt.Sprintf("%s.port: %d", field, a.ref.Port)
	switch {
	case a.ref.Port == 0:
		named = fmt.Sprintf("%s.sectionName: %q", field, a.ref.Section)
	case a.ref.Section != "":
		named += fmt.Sprintf(" with sectionName %q", a.ref.Section)
	}
	switch {
	case i < 0:
		a.refuse(newCondition(NoMatchingParent, "%s is not a TCP port of %s; use %s", named, p.RouteTarget, listPorts(p.spec.Ports)))
	case p.spec.Ports[i].Protocol == port.TCP:
		a.refuse(newCondition(UnsupportedValue, "%s of %s is declared as raw TCP; %s", named, p.RouteTarget, markAsHTTP))
	default:
		a.ports = []uint16{p.spec.Ports[i].Number}
	}
}

const markAsHTTP = "if it serves HTTP or gRPC without TLS, set its appProtocol to http or grpc"

// listClaimed returns Result.Claimed.
func (p parent) listClaimed(attached []*attachment) (out []uint16) {
	for _, a := range attached {
		if a.route.Key.Namespace == p.Service.Namespace && a.namesPort() {
			out = append(out, a.ports...)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// attachToUndeclared completes the attachments that depend on other routes. A route without a port gets all HTTP ports. A
// route from another namespace cannot make a port HTTP, because that would affect all callers.
func (p parent) attachToUndeclared(attached []*attachment) {
	claimed, named := p.listClaimed(attached), map[string][]uint16{}
	for _, a := range attached {
		named[a.route.Key.Namespace] = append(named[a.route.Key.Namespace], a.ports...)
	}
	byNamespace := map[string][]uint16{}
	for namespace, own := range named {
		byNamespace[namespace] = p.listHTTPPorts(claimed, own)
	}
	for _, a := range attached {
		switch http := byNamespace[a.route.Key.Namespace]; {
		case !a.status.Accepted.IsTrue():
		case !a.namesPort() && len(http) == 0:
			a.refuse(newCondition(NoMatchingParent, "spec.parentRefs[%d]: %s has no port that is marked as HTTP; set port to %s",
				a.ref.Index, p.RouteTarget, listPorts(p.spec.Ports)))
		case !a.namesPort():
			a.ports = slices.Clone(http)
			p.refuseOtherPods(a)
		case !slices.Contains(http, a.ports[0]):
			a.refuse(newCondition(UnsupportedValue, "spec.parentRefs[%d]: port %d of %s is not marked as HTTP, and a route in another namespace cannot mark it; %s",
				a.ref.Index, a.ports[0], p.RouteTarget, markAsHTTP))
		}
	}
}

// listHTTPPorts returns the ports for the routes of a namespace that names the ports in own. It ignores the ports that third
// namespaces name, so that they cannot push a route over a limit.
func (p parent) listHTTPPorts(claimed, own []uint16) (out []uint16) {
	if p.Kind == model.MeshTarget {
		out = slices.Concat([]uint16{OtherPorts}, claimed, own)
	}
	for _, s := range p.spec.Ports {
		if s.Protocol.Class() == port.ClassHTTP || slices.Contains(claimed, s.Number) {
			out = append(out, s.Number)
		}
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// listPorts describes the ports that a route can use, such as "80 (http) or 3000".
func listPorts(ports []services.PortSpec) string {
	const maxListed = 10
	ports = slices.DeleteFunc(slices.Clone(ports), func(p services.PortSpec) bool { return p.Protocol == port.TCP })
	if len(ports) == 0 {
		return "a port that is not declared as raw TCP"
	}
	var texts []string
	for _, p := range ports[:min(len(ports), maxListed)] {
		text := strconv.Itoa(int(p.Number))
		if p.Name != "" {
			text += " (" + p.Name + ")"
		}
		texts = append(texts, text)
	}
	if len(ports) > maxListed {
		texts = append(texts, "another of its ports")
	}
	return strings.Join(texts, " or ")
}

// describeUnusable completes a sentence about a Service that cannot be a parent or a backend.
func describeUnusable(reason services.Reason) string {
	switch reason {
	case services.ExternalName:
		return "has the type ExternalName; use a Service with a ClusterIP"
	case services.Headless:
		return "is headless, and is not the parent; use a Service with a ClusterIP"
	case services.OptedOut:
		return "has opted out of the mesh; remove its label aether.io/services"
	case services.Global:
		return "is a global Service of Cilium, whose other clusters the mesh cannot reach; use a Service that is not global"
	case services.Idled:
		return "is idled, and only the network can start its pods; call it, or scale its workload up"
	case services.OtherProxy:
		return "belongs to another proxy; remove its label service.kubernetes.io/service-proxy-name"
	default:
		return "has no TCP port; add one"
	}
}
