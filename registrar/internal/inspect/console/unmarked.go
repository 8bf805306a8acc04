package console

import "github.com/portolan-mesh/portolan/registrar/internal/inspect/status"

// addUnmarkedPorts marks the ports that carry HTTP without declaring it.
func (v *view) addUnmarkedPorts() {
	var observed []status.UnmarkedPort
	for _, r := range v.nodes {
		observed = append(observed, r.Unmarked...)
	}
	for _, found := range status.SelectHTTPPorts(observed) {
		s := v.ensureService(found.Service)
		s.Unmarked = append(s.Unmarked, found)
		if p := s.byPort[formatPort(found.Port)]; p != nil {
			p.CarriesHTTP = true
		}
	}
}
