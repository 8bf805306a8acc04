package kube

import (
	"maps"
	"net/netip"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// handshakeDelay is how long after a destination's capture the connections that have missed it are taken to be established.
const handshakeDelay = time.Second

// TakeNewDestinations returns the destinations that were in the mesh from their creation, with the times at which this node
// learned them. Until then, its pods may have called them in plaintext. A pod IP has port 0.
func (p *Publisher) TakeNewDestinations() map[netip.AddrPort]time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	d, taken := &p.destinations, map[netip.AddrPort]time.Time{}
	for at, learned := range d.learned {
		if _, isUnwritten := d.pending[at]; d.complete && !isUnwritten && time.Since(learned) >= handshakeDelay {
			taken[at] = learned
			delete(d.learned, at)
		}
	}
	return taken
}

// noteLearned keeps the new destinations for as long as they are captured. Connections to one that the mesh leaves out are
// plaintext by choice, and must survive a later label. The caller holds mu.
func (p *Publisher) noteLearned(changes services.Changes, isComplete bool) {
	d, now := &p.destinations, time.Now()
	for _, at := range changes.New {
		d.learned[at] = now
	}
	switch {
	case !d.used && !p.cache.Held(): // the cache is held until the local pods are restored
		clear(d.learned)
	case isComplete:
		maps.DeleteFunc(d.learned, func(at netip.AddrPort, _ time.Time) bool { return p.engine.FindDestination(at) == model.NotCaptured })
	}
}

// replaceDestinations writes the whole map. The entries that an earlier registrar has written are not new.
func (p *Publisher) replaceDestinations(all map[netip.AddrPort]model.Destination) error {
	former, err := p.cfg.Destinations.Read()
	if err != nil {
		return err
	}
	p.mu.Lock()
	maps.DeleteFunc(p.destinations.learned, func(at netip.AddrPort, _ time.Time) bool { return former[at] != model.NotCaptured })
	p.mu.Unlock()
	return p.cfg.Destinations.Replace(all)
}
