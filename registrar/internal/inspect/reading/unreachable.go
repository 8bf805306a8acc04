package reading

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// UnreachableIndex holds the ports at which the kernel refuses connections to an unreachable address, by caller and service.
// Port 0 stands for all ports.
type UnreachableIndex map[traffic.Flow][]uint16

// IndexUnreachable returns the index for the latest readings.
func (m *Mesh) IndexUnreachable() UnreachableIndex {
	index := UnreachableIndex{}
	for _, r := range m.Nodes {
		for _, u := range r.Unreachable {
			key := traffic.Flow{Caller: u.Caller, Service: u.Service}
			index[key] = append(index[key], u.Port)
		}
	}
	return index
}

// Affects reports whether the flow's counters may lack refused connections. Only raw TCP causes a refusal. The
// port of a call to a pod IP may be unknown.
func (index UnreachableIndex) Affects(f traffic.Flow) bool {
	number, err := port.ParseNumber(f.Port)
	return f.IsRawTCP() && slices.ContainsFunc(index[traffic.Flow{Caller: f.Caller, Service: f.Service}], func(refused uint16) bool {
		return refused == 0 || refused == number || err != nil
	})
}
