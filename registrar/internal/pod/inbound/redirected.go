package inbound

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/plugins/netns"
	"github.com/portolan-mesh/portolan/registrar/internal/host/conntrack"
)

// ListRedirected returns the sorted addresses that were dialed from the network namespace at path, and that a rule has
// redirected to a port on loopback. It covers open connections, and closed connections for as long as conntrack remembers
// them, which is two minutes by default. A namespace that no longer exists has none.
func ListRedirected(path string, port uint16) ([]netip.AddrPort, error) {
	flows, err := listFlows(path)
	if err != nil && !errors.Is(err, netns.ErrGone) {
		return nil, fmt.Errorf("list redirected connections: %w", err)
	}
	var dialed []netip.AddrPort
	for _, fl := range flows {
		if to := fl.Reply.From; to.Addr().IsLoopback() && to.Port() == port && to != fl.Original.To {
			dialed = append(dialed, fl.Original.To)
		}
	}
	slices.SortFunc(dialed, netip.AddrPort.Compare)
	return slices.Compact(dialed), nil
}

// GroupRedirected returns the established connections that these ports on loopback have accepted in the network namespace at path,
// by the address that their client has dialed. It asks conntrack, because connections to different servers can share a source port.
// A namespace that no longer exists has none.
func GroupRedirected(path string, ports ...uint16) (map[netip.AddrPort][]connection.Open, error) {
	open, err := connection.List(path)
	open = keepAccepted(open, ports...)
	var flows []conntrack.Flow
	if len(open) > 0 {
		flows, err = findFlows(path, open)
	}
	if err != nil && !errors.Is(err, netns.ErrGone) && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("list redirected connections: %w", err)
	}
	return groupByDialed(open, flows), nil
}

// keepAccepted deletes all but the established connections that these ports on loopback have accepted.
func keepAccepted(open []connection.Open, ports ...uint16) []connection.Open {
	return slices.DeleteFunc(open, func(c connection.Open) bool {
		return !c.IsEstablished() || !c.Local.Addr().IsLoopback() || !slices.Contains(ports, c.Local.Port())
	})
}

// groupByDialed omits the connections that have none of the flows.
func groupByDialed(accepted []connection.Open, flows []conntrack.Flow) map[netip.AddrPort][]connection.Open {
	dialed := make(map[conntrack.Tuple]netip.AddrPort, len(flows))
	for _, fl := range flows {
		dialed[fl.Reply] = fl.Original.To
	}
	out := map[netip.AddrPort][]connection.Open{}
	for _, c := range accepted {
		if to, ok := dialed[conntrack.Tuple{From: c.Local, To: c.Remote}]; ok {
			out[to] = append(out[to], c)
		}
	}
	return out
}
