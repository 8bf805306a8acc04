package explain

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
)

// PodPort is a pod's port that a headless Service leads to, as the caller's node treats it.
type PodPort struct {
	// Service is namespace/name. The metrics of HTTP calls have it as their destination.
	Service  string `json:"service"`
	Protocol string `json:"protocol"`
	// Cause is why the port is raw TCP.
	Cause string `json:"cause,omitempty"`
}

// isHTTP reports whether the caller's Envoy reads the requests. p may be nil.
func (p *PodPort) isHTTP() bool { return p != nil && p.Protocol != port.TCP.String() }

// describeProtocol completes the number of a port at a pod IP.
func (p *PodPort) describeProtocol() string {
	switch {
	case p == nil:
		return "raw TCP"
	case p.isHTTP():
		return "HTTP, as the headless Service " + p.Service + " marks it"
	}
	return "raw TCP, because " + p.Cause
}

// describeDirectProtocols returns how the caller's Envoy carries a direct call: at the first mesh pod, and at the pods that differ.
func (k *Kube) describeDirectProtocols() (first string, others []string) {
	for _, e := range slices.DeleteFunc(slices.Clone(k.Endpoints), func(e KubeEndpoint) bool { return e.Plaintext }) {
		switch protocol := e.Headless.describeProtocol(); {
		case first == "":
			first = protocol
		case protocol != first:
			others = append(others, "at "+e.formatName()+", the port is "+protocol)
		}
	}
	return first, others
}
