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

// ResetDeparted resets the connections from the network namespace at path to the departed addresses that Envoy has accepted at
// port.ServicesHTTP. A connection whose client has yet to take the end of a response stays open, and its address is returned. A
// namespace that no longer exists has no connections.
func ResetDeparted(list connection.Lister, path string, departed map[netip.Addr]bool) (remaining []netip.Addr, err error) {
	accepted, err := findDeparted(list, path, departed)
	if len(accepted) > 0 {
		remaining, err = resetSent(path, accepted)
	}
	if err != nil && !errors.Is(err, netns.ErrGone) {
		return nil, fmt.Errorf("reset the connections to pods that have left: %w", err)
	}
	return remaining, nil
}

// acceptedCall is Envoy's end of a redirected connection, and the address that the application dialed.
type acceptedCall struct {
	connection.Open

	dialed netip.Addr
}

func findDeparted(list connection.Lister, path string, departed map[netip.Addr]bool) (found []acceptedCall, err error) {
	all, err := list(path)
	clients := slices.DeleteFunc(slices.Clone(all), func(c connection.Open) bool {
		return !departed[c.Remote.Addr()] || !c.IsEstablished() || c.HasListener || c.HasMark(capture.ListEnvoyMarks()...)
	})
	if err != nil || len(clients) == 0 {
		return nil, err
	}
	// The redirect can change the source port, so only conntrack pairs the two ends.
	flows, err := findFlows(path, clients)
	for to, accepted := range groupByDialed(keepAccepted(slices.Clone(all), port.ServicesHTTP), flows) {
		if !departed[to.Addr()] {
			continue
		}
		for _, c := range accepted {
			found = append(found, acceptedCall{c, to.Addr()})
		}
	}
	return found, err
}

func resetSent(path string, accepted []acceptedCall) (remaining []netip.Addr, err error) {
	var open []connection.Open
	for _, c := range accepted {
		open = append(open, c.Open)
	}
	if open, err = connection.OmitSending(path, open); err != nil {
		return nil, err
	}
	isSent := map[conntrack.Tuple]bool{}
	for _, sent := range listSent(open) {
		isSent[sent] = true
	}
	for _, c := range accepted {
		if !isSent[conntrack.Tuple{From: c.Local, To: c.Remote}] {
			remaining = append(remaining, c.dialed)
		}
	}
	_, err = resetOrBlock(path, open)
	return remaining, err
}
