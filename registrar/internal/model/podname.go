package model

import "slices"

// ListeningFlags returns the value for ListeningKey: one digit for each port of the record, in
// order, which is 1 if the port listens. A list of 64 port numbers would not fit in a metadata
// value. The result is empty if no port listens.
func ListeningFlags(listening []bool) string {
	if !slices.Contains(listening, true) {
		return ""
	}
	flags := make([]byte, len(listening))
	for i, listens := range listening {
		flags[i] = '0'
		if listens {
			flags[i] = '1'
		}
	}
	return string(flags)
}

// ByPodName returns the record as it applies to the pod's own name. Every port that listens is
// healthy, even if the pod is not Ready or is terminating: members of a replicated server must
// reach each other to become Ready, and to hand over before they exit.
func (e Endpoint) ByPodName() Endpoint {
	flags := e.Metadata[ListeningKey]
	e.Ports = slices.Clone(e.Ports)
	for i, p := range e.Ports {
		if p.Health == Draining || len(flags) == len(e.Ports) && flags[i] == '1' {
			e.Ports[i].Health = Healthy
		}
	}
	return e
}
