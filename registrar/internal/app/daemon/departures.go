package daemon

import (
	"context"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/pod/inbound"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// departureInterval is how soon a client loses its HTTP connections to a pod that has left.
	departureInterval = 200 * time.Millisecond
	// unusedDepartureInterval replaces it for the pods that no client on this node is known to have called. A large cluster loses
	// such pods all the time, and each round lists the sockets of every local pod.
	unusedDepartureInterval = 30 * time.Second
)

// closeDepartedCalls closes the local pods' HTTP connections to the pods that have left, until ctx is canceled.
func (d *daemon) closeDepartedCalls(ctx context.Context) {
	var last time.Time
	for failed := false; sleep.For(ctx, departureInterval); {
		addresses, isUrgent := d.publisher.Kube().ListDepartures()
		if len(addresses) == 0 || !isUrgent && time.Since(last) < unusedDepartureInterval {
			continue
		}
		last = time.Now()
		closed, err := d.resetDeparted(addresses)
		if err != nil && !failed {
			d.componentLogger("connections").Warn("cannot close connections to deleted pods; retrying", "error", err)
		}
		failed = err != nil
		d.publisher.Kube().EndDepartures(closed)
		pause := time.Since(last)
		if len(closed) == 0 { // a client that reads nothing keeps its departure urgent, and must not keep the registrar busy
			pause *= 10
		}
		sleep.For(ctx, pause)
	}
}

// resetDeparted returns the addresses to which no connection is left.
func (d *daemon) resetDeparted(addresses []netip.Addr) (closed []netip.Addr, failure error) {
	departed := map[netip.Addr]bool{}
	for _, ip := range addresses {
		departed[ip] = true
	}
	done := maps.Clone(departed)
	for _, p := range d.pods.Pods() {
		if !p.Services.HasListeners() {
			continue
		}
		remaining, err := inbound.ResetDeparted(d.sockets.List, p.Netns, departed)
		if err != nil {
			failure = err
		}
		for _, ip := range remaining {
			delete(done, ip)
		}
	}
	if failure != nil {
		return nil, failure
	}
	return slices.Collect(maps.Keys(done)), nil
}
