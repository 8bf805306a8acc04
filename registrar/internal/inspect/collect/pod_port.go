package collect

import (
	"fmt"
	"slices"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// describePodPort returns the facts of a pod's port, or nil if no headless Service leads to it.
func describePodPort(v services.AddressView, number uint16) *explain.PodPort {
	p, ok := v.FindPort(number)
	if !ok {
		return nil
	}
	return &explain.PodPort{Service: p.Service.String(), Protocol: p.Protocol.String(), Cause: explainRawPodPort(p)}
}

// explainRawPodPort returns why a pod's port is raw TCP, or "" if it is HTTP.
func explainRawPodPort(p services.PodPort) string {
	switch {
	case p.IsHTTP():
		return ""
	case p.IsListedTCP:
		return fmt.Sprintf("the pod lists %d=tcp in %s", p.Number, annotation.KeyPorts)
	case len(p.Conflicts) > 0:
		return fmt.Sprintf("port %d of the Service %s is not marked as HTTP", p.Conflicts[0].Number, p.Conflicts[0].Service)
	}
	return "the caller's node has no room for more pods of that namespace"
}

// explainOverruled returns why a port that a headless Service marks as HTTP is raw TCP at one of its pods, or "".
func explainOverruled(service model.ServiceKey, p services.PortView) string {
	for _, m := range p.Members {
		isOwn := func(f model.Forward) bool { return f.Service == service.Name && f.Number == p.Number }
		if !m.IsHTTP() && !slices.ContainsFunc(m.Conflicts, isOwn) {
			return fmt.Sprintf("raw TCP at pod %s, because %s", m.Pod.Name, explainRawPodPort(m.PodPort))
		}
	}
	return ""
}
