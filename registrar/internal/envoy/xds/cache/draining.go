package cache

import (
	"slices"
	"time"
)

// A draining Envoy lives as long as its last connection, which can be weeks. It needs every change except those of
// listeners, but must never keep a pod from starting or an update from finishing.

// lagTimeout is how long awaits wait for a draining Envoy to acknowledge a response.
const lagTimeout = 2 * time.Second

// SetDraining records that the Envoy with this admin socket no longer opens listeners and only serves its
// existing connections. It is then sent only the removals of listeners. See Await for what still waits for it. The
// mark lasts until the Envoy's ADS stream reconnects.
func (c *Cache) SetDraining(admin string) {
	c.mu.Lock()
	defer c.flushAndUnlock()
	for _, clients := range c.clients.byService {
		for cl := range clients {
			if cl.admin == admin && !cl.draining {
				cl.draining = true
				cl.slot.schedule()
				c.store.recheckBehindLocked()
			}
		}
	}
}

// ListDraining returns the admin sockets of the Envoys that are draining, sorted. Unlike Envoys, it reads no resources.
func (c *Cache) ListDraining() (sockets []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for cl := range c.clients.byService[ADS] {
		if cl.draining {
			sockets = append(sockets, cl.admin)
		}
	}
	slices.Sort(sockets)
	return slices.Compact(sockets)
}

// inheritDrainingLocked marks an on-demand stream that has reconnected after SetDraining.
func (cl *client) inheritDrainingLocked() {
	for ads := range cl.set.byService[ADS] {
		if cl.service == OnDemand && ads.draining && ads.admin == cl.admin {
			cl.draining = true
		}
	}
}

// drainingStateLocked is like stateLocked for a draining Envoy, which requests nothing for new listeners and may be too old
// for a resource.
func (cl *client) drainingStateLocked(t target) state {
	now := cl.set.clock.Now()
	lags := func(sub *subscription) bool { return sub.flight != nil && now.Sub(sub.flight.at) >= lagTimeout }
	if t.key.Kind == Listener || t.key.Kind == Secret || cl.subs[t.key.Kind] == nil || cl.anyLocked(lags) {
		return unsubscribed
	}
	if s, _ := cl.subscribedStateLocked(t, false); s != rejected {
		return s
	}
	return unsubscribed
}

// watchLagLocked sets the deadline at which a draining Envoy would begin to lag.
func (s *sender) watchLagLocked() {
	for _, sub := range s.client.subs {
		if sub == nil || sub.flight == nil {
			continue
		}
		if at := sub.flight.at.Add(lagTimeout); at.After(s.clock.Now()) {
			s.checkAtLocked(at)
		} else {
			sub.store.waits.recheckAll()
		}
	}
}
