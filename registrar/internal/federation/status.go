package federation

import (
	"slices"

	hamlettypes "github.com/portolan-mesh/portolan/api/hamlet/types/v1alpha2"
	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/federation/session"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Status describes the federation for operators.
type Status struct {
	// Problem explains why the newest configuration was rejected. The last valid configuration stays active.
	Problem string
	// Unreachable explains why peers cannot dial this mesh.
	Unreachable string
	// Uncertified explains why the ingress cannot call pods on behalf of cleartext callers.
	Uncertified string
	// Peers are in the order of the configuration.
	Peers []PeerStatus
}

// PeerStatus is the state of the federation with one peer.
type PeerStatus struct {
	// Name of the peer.
	Name string
	// Session is nil for a peer without a session. Its Answers refer to Offers.
	Session *session.Status
	// Offers are the names of the services offered to the peer. Problems explains why other services, or some
	// of their ports, are missing.
	Offers   []string
	Problems []Problem
	// Ports are the offered ports of each service in Offers, in ascending order.
	Ports map[string][]uint16
	// Imports are the services that the peer has sent.
	Imports []Import
}

// Problem is why an exported service, or a port of it, is not offered.
type Problem struct {
	// Service is service.namespace.
	Service string
	Why     model.Problem
}

// Import is a service of a peer.
type Import struct {
	// ID is the peer's resource ID. Name is the hostname that clients call, or empty if the service is not
	// active.
	ID, Name string
	// Notes describe what behaves differently than the owner may expect.
	Notes []string
	// Refusal explains why the latest version was refused. An earlier version may still be active.
	Refusal string
}

// Status returns the state of the federation.
func (f *Federation) Status() Status {
	f.mu.Lock()
	config, out := f.saved.Config, Status{Problem: f.problem, Unreachable: f.unreachable, Uncertified: f.uncertified}
	lookupFailures := f.lookupFailures
	f.mu.Unlock()
	sessions := f.sessions.Status()
	for _, p := range config.Peers {
		one := PeerStatus{Name: p.Name, Ports: map[string][]uint16{}, Imports: f.imports.listImports(p.Name, lookupFailures)}
		for i := range sessions {
			if sessions[i].Peer == p.Name {
				one.Session = &sessions[i]
			}
		}
		var services []*hamlettypes.FederatedService
		services, one.Problems = f.exports.listOffers(p.Name)
		for _, s := range services {
			one.Offers, one.Ports[s.GetName()] = append(one.Offers, s.GetName()), listOfferedPorts(s)
		}
		out.Peers = append(out.Peers, one)
	}
	return out
}

func listOfferedPorts(s *hamlettypes.FederatedService) []uint16 {
	var numbers []uint16
	for _, instance := range s.GetInstances() {
		if number, err := port.ParseNumber(instance.GetMetadata()[hamlettypes.MetadataPort]); err == nil {
			numbers = append(numbers, number)
		}
	}
	slices.Sort(numbers)
	return numbers
}

// Offers returns the services offered to a peer, for a peer that imports them from a file.
func (f *Federation) Offers(peer string) []*hamlettypes.FederatedService {
	services, _ := f.exports.listOffers(peer)
	return services
}

// recordFailure stores the text of err in a status field, or clears the field if err is nil. It reports
// whether the error is new and should be logged.
func (f *Federation) recordFailure(reason *string, err error) (isNew bool) {
	f.mu.Lock()
	defer f.mu.Unlock()
	text := ""
	if err != nil {
		text = err.Error()
	}
	isNew = text != "" && text != *reason
	*reason = text
	return isNew
}
