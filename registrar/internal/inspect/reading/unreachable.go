package reading

import "github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"

// UnreachableIndex holds the callers and services, without ports, between which the kernel refuses connections to a pod IP.
type UnreachableIndex map[traffic.Flow]bool

// IndexUnreachable returns the index for the latest readings.
func (m *Mesh) IndexUnreachable() UnreachableIndex {
	index := UnreachableIndex{}
	for _, r := range m.Nodes {
		for _, u := range r.Unreachable {
			index[traffic.Flow{Caller: u.Caller, Service: u.Service}] = true
		}
	}
	return index
}

// Affects reports whether the flow's counters may lack refused connections. Calls to pod IPs are always raw TCP.
func (index UnreachableIndex) Affects(f traffic.Flow) bool {
	return f.IsRawTCP() && index[traffic.Flow{Caller: f.Caller, Service: f.Service}]
}
