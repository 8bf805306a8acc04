package inbound

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

// ListUncaptured returns the established connections that were opened from the network namespace at path to a selected
// address, and that no rule has redirected to loopback. It omits Envoy's mutual TLS. A namespace that no longer exists has
// none. list returns the pod's connections.
func ListUncaptured(list connection.Lister, path string, selects func(remote netip.AddrPort) bool) ([]connection.Open, error) {
	found, err := list(path)
	if found = selectCandidates(found, selects); len(found) > 0 {
		found, err = confirmUncaptured(path, found)
	}
	if err != nil && !errors.Is(err, netns.ErrGone) {
		return nil, fmt.Errorf("list outgoing plaintext connections: %w", err)
	}
	return found, nil
}

// ResetUncaptured resets connections that ListUncaptured returned. If the kernel cannot reset connections, they are
// blocked; see Block.
func ResetUncaptured(path string, connections []connection.Open) error {
	if _, err := resetOrBlock(path, connections); err != nil && !errors.Is(err, netns.ErrGone) {
		return fmt.Errorf("reset outgoing plaintext connections: %w", err)
	}
	return nil
}

// selectCandidates drops the connections that the sockets alone show to be accepted, redirected or encrypted. That usually
// leaves none, and saves reading conntrack.
func selectCandidates(all []connection.Open, selects func(netip.AddrPort) bool) []connection.Open {
	// The other end of a redirected connection is in the same namespace. Connections to different servers can share a
	// source port, so the ends are counted.
	unpaired := map[netip.AddrPort]int{}
	for _, c := range all {
		if c.Local.Addr().IsLoopback() {
			unpaired[c.Remote]--
		} else {
			unpaired[c.Local]++
		}
	}
	return slices.DeleteFunc(all, func(c connection.Open) bool {
		// Conntrack soon forgets a half-closed connection, which would then look as if it was never redirected.
		return !c.IsEstablished() || c.HasListener || isMeshDial(c, capture.ListTLSMarks()) || unpaired[c.Local] <= 0 || !selects(c.Remote)
	})
}

// isMeshDial reports whether a connection has one of the marks, or calls a mesh hostname. Only the port identifies the latter.
func isMeshDial(c connection.Open, marks []uint32) bool {
	return c.HasMark(marks...) || c.Remote.Port() == port.MeshInbound
}

func confirmUncaptured(path string, candidates []connection.Open) ([]connection.Open, error) {
	flows, err := findFlows(path, candidates)
	if err != nil {
		return nil, err
	}
	excluded := map[conntrack.Tuple]bool{} // by the direction in which the pod sends
	for _, fl := range flows {
		if fl.Reply.From.Addr().IsLoopback() { // redirected
			excluded[fl.Original] = true
		}
		if fl.SawHandshake { // accepted
			excluded[fl.Reply] = true
		}
	}
	candidates = slices.DeleteFunc(candidates, func(c connection.Open) bool { return excluded[conntrack.Tuple{From: c.Local, To: c.Remote}] })
	directions, err := connection.FindDirections(path, candidates)
	if err != nil {
		return nil, err
	}
	var out []connection.Open
	for i, c := range candidates {
		if directions[i] != connection.Incoming {
			out = append(out, c)
		}
	}
	return out, nil
}
