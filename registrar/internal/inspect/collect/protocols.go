package collect

import (
	"net/netip"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Observer describes how the raw TCP connections of this node's pods to Kubernetes Services began.
type Observer interface {
	ReadObservations() (map[netip.AddrPort]model.Observation, error)
}

// listUnmarkedPorts returns the Service ports without a protocol that this node's pods have called, once for each
// ClusterIP and in no particular order.
func (s *Sources) listUnmarkedPorts() (out []status.UnmarkedPort, err error) {
	observed, err := s.Observer.ReadObservations()
	for at, counts := range observed {
		view, _ := s.Kube.LookupAddress(at.Addr())
		if view.Service == nil || !view.Service.Carried() {
			continue
		}
		for _, p := range view.Service.Ports {
			if p.Number == at.Port() && p.Unmarked {
				out = append(out, status.UnmarkedPort{Service: view.Service.Key.String(), Port: p.Number, Index: p.Index, Observation: counts})
			}
		}
	}
	return out, err
}

// findHTTPPort returns a Service's port if it declares no protocol and carries HTTP, and otherwise nil.
func (s *Sources) findHTTPPort(service model.ServiceKey, number uint16) *status.UnmarkedPort {
	ports, _ := s.listUnmarkedPorts() // check reports the error
	for _, p := range status.SelectHTTPPorts(ports) {
		if p.Service == service.String() && p.Port == number {
			return &p
		}
	}
	return nil
}

func (c *Check) collectProtocolFacts() (f check.ProtocolFacts) {
	if c.src.Cluster == nil {
		return f
	}
	f.Unmarked, f.Err = c.src.listUnmarkedPorts()
	f.HTTPPorts = map[string]string{}
	namespaces, _ := c.src.Cluster.Source.ListNamespaceKeys()
	for name, keys := range namespaces {
		if keys.HasHTTPPorts {
			f.HTTPPorts[name] = keys.HTTPPorts
		}
	}
	return f
}
