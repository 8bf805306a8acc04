package model

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/port"
)

// PodAccess says who may call a local pod's ports, and how often. The zero value admits anyone, which is also the meaning of a record
// from a version without access rules.
type PodAccess struct {
	// Rule is the last valid rule.
	Rule access.Rule `json:",omitempty"`
	// DryRun is the rule that the pod's dry-run keys propose; empty if it has none. It is never enforced.
	DryRun access.Rule `json:",omitempty"`
	// Token is the random number by which the pod's packet filter recognizes the kubelet's probes. It has 48 bits, and is
	// zero until one is chosen. It is a secret, and must not appear in logs or in the admin API.
	Token uint64 `json:",omitempty"`
	// Unknown is set if the rule could not be determined, because the pod's record was lost and its current
	// annotations are invalid. Envoy and the packet filter then keep the rule that they have.
	Unknown bool `json:",omitempty"`
	// Isolated is set if a NetworkPolicy restricts the pod's ingress, or if that is not known yet.
	Isolated bool `json:",omitempty"`
	// Limits and Faults are the valid entries of the pod's rate limits and injected faults. Faults includes expired entries,
	// because Envoy ends a fault by itself.
	Limits annotation.RateLimits `json:",omitempty"`
	Faults annotation.Faults     `json:",omitempty"`
}

// RefusesHostnames reports whether the pod refuses all calls to its mesh hostnames. They all go to one port, so its
// NetworkPolicies cannot tell their ports apart, and it has no rule that does.
func (a PodAccess) RefusesHostnames(mode PortMode) bool {
	return a.Isolated && len(a.Rule) == 0 && mode == PortModeTarget
}

// ListHTTPPorts returns the ports on which the pod takes every connection to a Service or to its address for HTTP. These are
// the ports that its annotation lists as HTTP, the ports with request entries that it does not list as tcp, and the ports
// with a rate limit. A dry run or a fault adds none, because TLS on such a port would fail.
func (p Pod) ListHTTPPorts() []uint16 {
	var listed []port.Port
	if p.Services.PortsListed {
		listed = p.Ports
	}
	var out []uint16
	for _, pt := range listed {
		if pt.Protocol.Class() == port.ClassHTTP {
			out = append(out, pt.Number)
		}
	}
	for _, e := range p.Access.Rule {
		if len(e.Requests) > 0 && !slices.ContainsFunc(listed, func(pt port.Port) bool { return pt.Number == e.Port }) {
			out = append(out, e.Port)
		}
	}
	for _, l := range p.Access.Limits {
		if !l.DryRun && !slices.Contains(out, l.Port) {
			out = append(out, l.Port)
		}
	}
	return out
}
