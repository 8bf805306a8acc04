package inbound

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/portolan-mesh/portolan/plugins/netns"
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
