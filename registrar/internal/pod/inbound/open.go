package inbound

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

// ResetRefused resets the open plaintext connections to the pod that the filter would refuse now, and returns their
// number. Call it after Apply. A namespace that no longer exists has no connections. If the kernel cannot reset
// connections, they are blocked; see Block.
//
// If the kernel cannot tell who opened a connection, it counts as opened by the peer.
func (f Filter) ResetRefused(path string) (int, error) {
	if !f.Rule.Restricts() {
		return 0, nil
	}
	count := 0
	incoming, undecided, err := f.findPlaintext(connection.List, path, func(c connection.Open, dialed uint16) bool {
		return !f.admits(c.Remote.Addr(), dialed, c.Local.Port())
	})
	if refused := slices.Concat(incoming, undecided); len(refused) > 0 {
		count, err = resetOrBlock(path, refused)
	}
	if err != nil && !errors.Is(err, netns.ErrGone) {
		return count, fmt.Errorf("reset refused plaintext connections: %w", err)
	}
	return count, nil
}

// ResetFrom is like ResetRefused for the connections from the selected clients, but spares those that the pod may have dialed. It
// uses only MeshPorts.
func (f Filter) ResetFrom(path string, selects func(client netip.Addr) bool) (count int, err error) {
	incoming, _, err := f.findPlaintext(connection.List, path, func(c connection.Open, _ uint16) bool { return selects(c.Remote.Addr()) })
	if len(incoming) > 0 {
		count, err = resetOrBlock(path, incoming)
	}
	if err != nil && !errors.Is(err, netns.ErrGone) {
		return count, fmt.Errorf("reset incoming plaintext connections: %w", err)
	}
	return count, nil
}

func resetOrBlock(path string, connections []connection.Open) (int, error) {
	count, err := connection.ResetAll(path, connections)
	if !errors.Is(err, connection.ErrResetUnsupported) {
		return count, err
	}
	if err := blockAll(path, listSent(connections)); err != nil {
		return 0, err
	}
	return len(connections), nil
}

// listSent returns the direction in which the pod sends on each connection.
func listSent(connections []connection.Open) []conntrack.Tuple {
	sent := make([]conntrack.Tuple, len(connections))
	for i, c := range connections {
		sent[i] = conntrack.Tuple{From: c.Local, To: c.Remote}
	}
	return sent
}

// ListOpen returns the clients that have open plaintext connections to the pod, with the number of those connections
// in Admitted. Unlike ReadTraffic, it includes connections that are older than the filter or than ClientTimeout. It
// uses only MeshPorts, and takes milliseconds. list returns the pod's connections.
func (f Filter) ListOpen(list connection.Lister, path string) ([]Client, error) {
	listForeign := func(path string) ([]connection.Open, error) {
		all, err := list(path)
		return omitMeshHops(all), err
	}
	incoming, undecided, err := f.findPlaintext(listForeign, path, func(connection.Open, uint16) bool { return true })
	if err != nil {
		return nil, fmt.Errorf("list plaintext connections: %w", err)
	}
	// An outgoing connection would add its server as a client of an ephemeral port.
	undecided = slices.DeleteFunc(undecided, func(c connection.Open) bool { return !c.HasListener })
	open := counts{}
	for _, c := range slices.Concat(incoming, undecided) {
		open[netip.AddrPortFrom(c.Remote.Addr(), c.Local.Port())]++
	}
	return mergeCounts(open, nil), nil
}

// omitMeshHops drops the connections that the sockets alone show to be Envoy's own, or to have both ends in the pod. That
// saves their lookups in conntrack. Enforcement does not rely on it, because a source port can be shared.
func omitMeshHops(all []connection.Open) []connection.Open {
	marks := capture.ListEnvoyMarks()
	ends, local, redirected := map[conntrack.Tuple]bool{}, map[netip.AddrPort]bool{}, map[netip.AddrPort]bool{}
	for _, c := range all {
		ends[conntrack.Tuple{From: c.Local, To: c.Remote}], local[c.Local] = true, true
		if c.Local.Addr().IsLoopback() {
			redirected[c.Remote] = true
		}
	}
	return slices.DeleteFunc(all, func(c connection.Open) bool {
		if c.HasListener {
			return ends[conntrack.Tuple{From: c.Remote, To: c.Local}] || c.Local.Addr().IsLoopback() && local[c.Remote]
		}
		return redirected[c.Local] || isMeshDial(c, marks)
	})
}

// selector selects a connection. dialed is its local port before the pod's own DNAT rules.
type selector func(c connection.Open, dialed uint16) bool

// findPlaintext returns the selected connections that the pod accepted from outside the mesh, except probes. undecided
// are the selected connections that the pod may have accepted or dialed.
func (f Filter) findPlaintext(list connection.Lister, path string, selects selector) (incoming, undecided []connection.Open, err error) {
	connections, err := list(path)
	if err != nil {
		return nil, nil, err
	}
	connections = slices.DeleteFunc(connections, func(c connection.Open) bool {
		return c.Remote.Addr().IsLoopback() || slices.Contains(f.MeshPorts, c.Local.Port())
	})
	if len(connections) == 0 {
		return nil, nil, nil
	}
	own, err := listAddresses(path)
	if err != nil {
		return nil, nil, err
	}
	connections = slices.DeleteFunc(connections, func(c connection.Open) bool { return own[c.Remote.Addr()] })
	// Conntrack is read second, so that it knows every connection in the list, even one that has closed since.
	flows, err := findFlows(path, connections)
	if err != nil {
		return nil, nil, err
	}
	incoming, untracked := classifyByFlows(connections, flows, selects)
	if len(untracked) == 0 {
		return incoming, nil, nil
	}
	directions, err := connection.FindDirections(path, untracked)
	if err != nil {
		return nil, nil, err
	}
	for i, c := range untracked {
		switch directions[i] {
		case connection.Incoming:
			incoming = append(incoming, c)
		case connection.UnknownDirection:
			undecided = append(undecided, c)
		case connection.Outgoing:
		}
	}
	return incoming, undecided, nil
}

// classifyByFlows returns the selected connections that conntrack knows as incoming plaintext, and those whose handshake
// it has missed. These are older than conntrack in this pod, or were idle until their entry expired.
func classifyByFlows(connections []connection.Open, flows []conntrack.Flow, selects selector) (incoming, untracked []connection.Open) {
	byReply, byOriginal := map[conntrack.Tuple]conntrack.Flow{}, map[conntrack.Tuple]conntrack.Flow{}
	for _, fl := range flows {
		byReply[fl.Reply], byOriginal[fl.Original] = fl, fl
	}
	for _, c := range connections {
		sent := conntrack.Tuple{From: c.Local, To: c.Remote}
		switch accepted, dialed := byReply[sent], byOriginal[sent]; {
		case accepted.Mark == probeMark || accepted.Mark == capture.SourceMark:
		case accepted.SawHandshake:
			// Envoy dials a loopback port from an address that is on no interface.
			if to := accepted.Original.To; !to.Addr().IsLoopback() && selects(c, to.Port()) {
				incoming = append(incoming, c)
			}
		case !dialed.SawHandshake && !c.Local.Addr().IsLoopback() && selects(c, c.Local.Port()):
			untracked = append(untracked, c)
		}
	}
	return incoming, untracked
}

func listAddresses(path string) (map[netip.Addr]bool, error) {
	addresses, err := netns.Open(path, net.InterfaceAddrs)
	if err != nil {
		return nil, fmt.Errorf("list addresses: %w", err)
	}
	out := map[netip.Addr]bool{}
	for _, a := range addresses {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			out[prefix.Addr()] = true
		}
	}
	return out, nil
}
