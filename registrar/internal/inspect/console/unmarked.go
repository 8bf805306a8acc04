package console

import "github.com/portolan-mesh/portolan/registrar/internal/inspect/status"

// addUnmarkedPorts marks the ports that carry HTTP without declaring it.
func (v *view) addUnmarkedPorts() {
	var observed []status.UnmarkedPort
	for _, r := range v.nodes {
		observed = append(observed, r.Unmarked...)
	}
	for _, m := range status.PlanMarkings(observed) {
		for _, found := range m.Ports {
			s := v.ensureService(found.Service)
			s.Marking = &m
			if p := s.byPort[formatPort(found.Target)]; p != nil && p.Headless { // its card has the target ports
				p.CarriesHTTP = true
			} else if p := s.byPort[formatPort(found.Port)]; p != nil {
				p.CarriesHTTP = true
			}
		}
	}
}
