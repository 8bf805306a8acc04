package admission

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// NotListening describes ports that a pod advertises and that are not listening.
type NotListening struct {
	// Annotations are the pod's current annotations. Standalone is true without Kubernetes, where the annotations are
	// not kept and only the ports parsed from them are known.
	Annotations map[string]string
	Standalone  bool
	// Has are all of the pod's ports, and Default is its default port.
	Has     []port.Port
	Default uint16
	// Ports are the ports that are not listening, in ascending order.
	Ports []uint16
	// Lost is true if other pods served these ports and no longer do.
	Lost bool
	// Listeners describes all ports on which the applications listen. It is empty if that is not known.
	Listeners string
}

// Problem returns the problem, naming the annotation that advertises the ports.
func (p NotListening) Problem() model.Problem {
	what := "nothing listens on " + formatPorts(p.Ports) + " at an address that the mesh uses, so no requests are sent there"
	key := p.advertisingKey()
	has := annotation.Quote(PortList(p.Has))
	found := model.Problem{Reason: model.ReasonNotListening, Key: key, Detail: formatListeners(p.Listeners), Fix: listenHint + "set " + annotation.KeyPorts + " to " + onlyServedHint}
	switch value, set := p.Annotations[key]; {
	case p.Standalone:
		found.Cause = fmt.Sprintf("the pod advertises %s, but %s", has, what)
	case !p.asAnnotated():
		found.Cause = fmt.Sprintf("the pod has the ports %s, which differ from its current annotations, and %s", has, what)
	case set:
		if found.Detail != "" {
			what += "; " + found.Detail
		}
		found = model.NewKeyProblem(model.ReasonNotListening, model.SeverityError, &annotation.Error{Key: key, Value: value, Problem: what, Fix: listenHint + "list " + onlyServedHint})
	default:
		// The pod joined by label, so its owner may not know the annotation.
		found.Cause = fmt.Sprintf("the pod has no port annotation, so it advertises %s, but %s", has, what)
	}
	if p.Lost {
		found.Fix += "; no other pod serves it anymore, so requests fail (a readiness probe for each port makes rollouts wait)"
	}
	return found
}

// ClosedTargets is the problem of a pod that does not listen on target ports of Kubernetes Services. listeners is as in
// NotListening. It is a warning, because Services often list a port that is switched off, such as one for metrics.
func ClosedTargets(ports []uint16, listeners string) model.Problem {
	return model.Problem{
		Reason: model.ReasonTargetClosed, Severity: model.SeverityWarning,
		Cause: "nothing listens on " + formatPorts(ports) + ", to which a Kubernetes Service sends calls", Detail: formatListeners(listeners),
		Fix: "correct the Service's targetPort, or listen on the pod IP, 0.0.0.0 or ::",
	}
}

// formatPorts returns a text such as "port 80" or "ports 80 and 81".
func formatPorts(ports []uint16) string {
	numbers := make([]string, len(ports))
	for i, n := range ports {
		numbers[i] = fmt.Sprint(n)
	}
	if last := len(numbers) - 1; last > 0 {
		return "ports " + strings.Join(numbers[:last], ", ") + " and " + numbers[last]
	}
	return "port " + numbers[0]
}

func formatListeners(listeners string) string {
	if listeners == "" {
		return ""
	}
	return "the application listens on " + listeners
}

// The two halves of the fix for a port that is not listening. The annotation key goes between them.
const (
	listenHint     = "listen on the pod IP, 0.0.0.0 or ::, or "
	onlyServedHint = "only ports that the pod serves, or \"none\""
)

// asAnnotated reports whether the pod's ports match its current annotations. A running pod keeps its ports when the
// annotations become invalid or are removed.
func (p NotListening) asAnnotated() bool {
	cfg, err := parsePorts(p.Annotations)
	return err == nil && cfg.Default == p.Default && slices.Equal(cfg.Ports, p.Has)
}

// parsePorts is like annotation.Parse, but reads only the keys for the pod's ports.
func parsePorts(annotations map[string]string) (annotation.Config, error) {
	only := maps.Clone(annotations)
	maps.DeleteFunc(only, func(key, _ string) bool { return key != annotation.KeyPort && key != annotation.KeyPorts })
	return annotation.Parse(only)
}

// advertisingKey returns the key of the annotation that advertises the ports.
func (p NotListening) advertisingKey() string {
	_, single := p.Annotations[annotation.KeyPort]
	_, list := p.Annotations[annotation.KeyPorts]
	if single && (!list || slices.Equal(p.Ports, []uint16{p.Default})) {
		return annotation.KeyPort
	}
	return annotation.KeyPorts
}

// PortList formats ports in the syntax of the annotation.
func PortList(ports []port.Port) string {
	out := make([]string, len(ports))
	for i, p := range ports {
		out[i] = fmt.Sprint(p.Number)
		if p.Protocol != port.HTTP {
			out[i] += "=" + p.Protocol.String()
		}
	}
	return strings.Join(out, ",")
}
