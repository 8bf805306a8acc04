package services

import (
	"maps"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Spec is what a Service and its namespace declare. It does not depend on pods or routes.
type Spec struct {
	// Labeled is set if the namespace has the label, even if the Service does not exist.
	Exists, Labeled bool
	// Unusable says why the mesh cannot select the Service's endpoints, or is empty.
	Unusable Reason
	// IsOptedOut is set if the Service has the label aether.io/services=false, even if Unusable has another reason.
	IsOptedOut bool
	ClusterIPs []netip.Addr
	Ports      []PortSpec
}

// PortSpec is a TCP port of a Service.
type PortSpec struct {
	Name   string
	Number uint16
	// Protocol is port.Unknown if the port is unmarked.
	Protocol port.Protocol
}

// LookupSpec returns what a Service declares.
func (e *Engine) LookupSpec(key model.ServiceKey) Spec {
	s := e.services[key]
	out := Spec{Exists: s != nil, Labeled: e.isLabeled(key.Namespace)}
	if s == nil {
		return out
	}
	out.Unusable, out.ClusterIPs = findUnusable(s), s.ClusterIPs
	out.IsOptedOut, _ = s.ParseOptOut()
	for _, p := range s.Ports {
		out.Ports = append(out.Ports, PortSpec{Name: p.Name, Number: p.Number, Protocol: e.findDeclared(key, p)})
	}
	return out
}

// TakeChangedSpecs returns the sorted Services whose Spec may have changed since the last call. A changed label
// affects only the Services that exist.
func (e *Engine) TakeChangedSpecs() []model.ServiceKey {
	if len(e.changedSpecs) == 0 {
		return nil
	}
	out := slices.SortedFunc(maps.Keys(e.changedSpecs), model.ServiceKey.Compare)
	e.changedSpecs = map[model.ServiceKey]struct{}{}
	return out
}

// touchSpec is like touchService, for a change of what the Service declares.
func (e *Engine) touchSpec(key model.ServiceKey) {
	e.changedSpecs[key] = struct{}{}
	e.touchService(key)
	e.Pods.touchMembers(key)
}

// SetRouted sets the ports of a Service that have routes. They count as HTTP, and are captured even without endpoints.
func (e *Engine) SetRouted(key model.ServiceKey, ports []uint16) {
	if slices.Equal(e.routed[key], ports) {
		return
	}
	if e.routed[key] = ports; len(ports) == 0 {
		delete(e.routed, key)
	}
	e.touchService(key)
	e.Pods.touchMembers(key)
}

// FindRouted returns the Service with this ClusterIP, and reports whether SetRouted lists the port.
func (e *Engine) FindRouted(at netip.AddrPort) (model.ServiceKey, bool) {
	key, ok := e.FindService(at.Addr())
	return key, ok && slices.Contains(e.routed[key], at.Port())
}

// FindService returns the Service with this ClusterIP.
func (e *Engine) FindService(ip netip.Addr) (model.ServiceKey, bool) {
	a := e.addresses[ip]
	if a == nil || len(a.services) == 0 {
		return model.ServiceKey{}, false
	}
	return a.findService().Key, true
}
