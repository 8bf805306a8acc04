package console

import (
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
)

// addUnmarkedPorts marks the ports that carry HTTP without declaring it.
func (v *view) addUnmarkedPorts() {
	var observed []status.UnmarkedPort
	for _, r := range v.nodes {
		observed = append(observed, r.Unmarked...)
	}
	for _, m := range status.PlanMarkings(observed) {
		for _, found := range m.Ports {
			s := v.ensureService(found.Service)
			s.Unmarked = observed
			if p := s.byPort[formatPort(found.Port)]; p != nil {
				p.CarriesHTTP = true
			}
		}
	}
}

// Marking returns the advice for the service's namespace if it covers one of the service's ports, and otherwise nil.
func (s *serviceView) Marking() *status.Marking {
	for _, m := range status.PlanMarkings(s.Unmarked) {
		if slices.ContainsFunc(m.Ports, func(p status.UnmarkedPort) bool { return p.Service == s.Key }) {
			return &m
		}
	}
	return nil
}
