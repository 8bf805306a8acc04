package services

import (
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// sliceList holds the EndpointSlices of one Service, ordered by name.
type sliceList []*model.EndpointSlice

func (l sliceList) hasEndpoints() bool {
	return slices.ContainsFunc(l, func(s *model.EndpointSlice) bool { return len(s.Endpoints) > 0 })
}

// hasMeshPods counts a pod whose record is lost or may be late too. Otherwise kube-proxy would send it plaintext.
func (l sliceList) hasMeshPods() bool {
	return slices.ContainsFunc(l, func(s *model.EndpointSlice) bool {
		return slices.ContainsFunc(s.Endpoints, mayUseMesh)
	})
}

// candidate is an endpoint with its target port for one Service port.
type candidate struct {
	*model.SliceEndpoint

	port uint16
}

// listCandidates returns the endpoints of a Service port that are in the family of clusterIP.
func (l sliceList) listCandidates(portName string, clusterIP netip.Addr) []candidate {
	var out []candidate
	for _, s := range l {
		p := slices.IndexFunc(s.Ports, func(p model.ServicePort) bool { return p.Name == portName })
		for i := range s.Endpoints {
			if ep := &s.Endpoints[i]; p >= 0 && ep.Address.Is4() == clusterIP.Is4() {
				out = append(out, candidate{SliceEndpoint: ep, port: s.Ports[p].Number})
			}
		}
	}
	return out
}

// listTargets returns the target ports of a Service's port. They can differ between slices if the target is a name.
func (l sliceList) listTargets(portName string) []uint16 {
	var out []uint16
	for _, s := range l {
		if p := slices.IndexFunc(s.Ports, func(p model.ServicePort) bool { return p.Name == portName }); p >= 0 {
			out = append(out, s.Ports[p].Number)
		}
	}
	return out
}
