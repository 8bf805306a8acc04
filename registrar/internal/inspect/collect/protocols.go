package collect

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/check"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Observer describes how the raw TCP connections of this node's pods to Kubernetes Services and pod IPs began.
type Observer interface {
	ReadObservations() (map[netip.AddrPort]model.Observation, error)
}

// listUnmarkedPorts returns the sorted Service ports that this node's pods have called, and that an entry would make HTTP.
func (s *Sources) listUnmarkedPorts() (out []status.UnmarkedPort, err error) {
	observed, err := s.Observer.ReadObservations()
	lookup := memoize(s.Kube.LookupAddress)
	for at, counts := range observed {
		for _, p := range findUnmarked(at, lookup) {
			p.Observation = counts
			out = append(out, p)
		}
	}
	if out = status.SumUnmarked(out); len(out) == 0 || s.Cluster == nil {
		return out, err
	}
	namespaces, _ := s.Cluster.Source.ListNamespaceKeys()
	for i, p := range out {
		if keys := namespaces[p.Namespace()]; keys.HasHTTPPorts && p.CarriesHTTP() {
			out[i].Annotation = &keys.HTTPPorts
		}
	}
	return out, err
}

// findUnmarked returns the Service ports about which the connections to an address are evidence. For a ClusterIP, they include the
// ports that share a pod's port with it, so that the calls to that pod's IP become HTTP too.
func findUnmarked(at netip.AddrPort, lookup func(netip.Addr) (services.AddressView, bool)) (out []status.UnmarkedPort) {
	view, _ := lookup(at.Addr())
	if view.Service == nil {
		return listSharingPorts(view, at.Port())
	}
	p, ok := findPort(*view.Service, at.Port())
	if !ok || !view.Service.Carried() || p.Protocol != port.TCP || p.IsAlwaysTCP {
		return nil
	}
	out = []status.UnmarkedPort{{Service: view.Service.Key.String(), Port: p.Number}}
	for _, e := range p.Endpoints {
		pod, _ := lookup(e.Target.Addr())
		for _, other := range listSharingPorts(pod, e.Target.Port()) {
			if !slices.ContainsFunc(out, other.IsSamePort) {
				out = append(out, other)
			}
		}
	}
	return out
}

// listSharingPorts returns the Service ports that must all be marked before a pod's port is HTTP at its IP. It returns none if no
// headless Service leads to the port, or if no entry can override what declares it as raw TCP.
func listSharingPorts(pod services.AddressView, number uint16) (out []status.UnmarkedPort) {
	p, ok := pod.FindPort(number)
	if !ok || p.IsHTTP() || p.IsListedTCP {
		return nil
	}
	var entries []string
	for _, f := range p.Conflicts {
		if f.AppProtocol != "" {
			return nil
		}
		entries = append(entries, fmt.Sprintf("%s:%d", f.Service, f.Number))
		out = append(out, status.UnmarkedPort{Service: pod.Pod.Namespace + "/" + f.Service, Port: f.Number, Target: number})
	}
	for i := range out {
		out[i].With = entries
	}
	return out
}

// findMarking returns the advice for a namespace if it covers the called port, and otherwise nil.
func (s *Sources) findMarking(k *explain.Kube, number uint16) *status.Marking {
	var called []status.UnmarkedPort
	if k.Direct {
		for _, e := range k.Endpoints {
			called = append(called, findUnmarked(e.Target, s.Kube.LookupAddress)...)
		}
	} else if k.Service != nil && k.Service.Protocol == port.TCP.String() {
		called = []status.UnmarkedPort{{Service: k.Service.Name, Port: number}}
	}
	if len(called) == 0 {
		return nil
	}
	ports, _ := s.listUnmarkedPorts() // check reports the error
	for _, m := range status.PlanMarkings(ports) {
		if slices.ContainsFunc(called, func(p status.UnmarkedPort) bool { return slices.ContainsFunc(m.Ports, p.IsSamePort) }) {
			return &m
		}
	}
	return nil
}

func (c *Check) collectProtocolFacts() (f check.ProtocolFacts) {
	if c.src.Cluster == nil {
		return f
	}
	f.Unmarked, f.Err = c.src.listUnmarkedPorts()
	f.Raw, f.RawProblems = c.src.Outdated.ListRawNamespaces()
	f.HTTPPorts = map[string]string{}
	namespaces, _ := c.src.Cluster.Source.ListNamespaceKeys()
	for name, keys := range namespaces {
		if keys.HasHTTPPorts {
			f.HTTPPorts[name] = keys.HTTPPorts
		}
	}
	return f
}
