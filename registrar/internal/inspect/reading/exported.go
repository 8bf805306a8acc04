package reading

import (
	"slices"
	"strconv"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// ListCalls returns the flows and the refusals of History. Only the server's node counts a call from another mesh, under the
// pod's name and target port. ListCalls moves such calls to the Service's port, where the calls from this mesh are.
func (m *Mesh) ListCalls() ([]traffic.Stats, []traffic.RefusalStats) {
	flows, refusals, exported := m.History.Flows(), m.History.Refusals(), m.indexSoleFronts()
	move := func(caller string, service, port *string) {
		if front, ok := exported[traffic.Flow{Service: *service, Port: *port}]; ok && traffic.IsInOtherMesh(caller) {
			*service, *port = front.Service, front.Port
		}
	}
	for i := range flows {
		move(flows[i].Caller, &flows[i].Service, &flows[i].Port)
	}
	for i := range refusals {
		move(refusals[i].Caller, &refusals[i].Service, &refusals[i].Port)
	}
	return flows, refusals
}

// indexSoleFronts is like IndexFronts, for the pods' ports that have a single front and are no service's port themselves.
// A Service with the pod's name hides the others.
func (m *Mesh) indexSoleFronts() map[traffic.Flow]traffic.Flow {
	out := map[traffic.Flow]traffic.Flow{}
	isHeadless := map[string]bool{}
	for _, s := range m.Services {
		isHeadless[s.Key] = s.IsHeadless()
	}
	for target, fronts := range m.IndexFronts() {
		fronts = slices.DeleteFunc(fronts, func(f traffic.Flow) bool { return isHeadless[f.Service] })
		if slices.ContainsFunc(fronts, func(f traffic.Flow) bool { return f.Service == target.Service }) {
			fronts = slices.DeleteFunc(fronts, func(f traffic.Flow) bool { return f.Service != target.Service })
		}
		if len(fronts) == 1 {
			out[target] = fronts[0]
		}
	}
	for _, s := range m.Services {
		for _, p := range s.Ports {
			delete(out, traffic.Flow{Service: s.Key, Port: strconv.Itoa(int(p.Number))})
		}
	}
	return out
}
