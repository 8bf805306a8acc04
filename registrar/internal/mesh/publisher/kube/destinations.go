package kube

import (
	"context"
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Destinations is the kernel's map of the addresses and ports whose connections are captured.
type Destinations interface {
	// Update sets entries; model.NotCaptured deletes an entry.
	Update(changes map[netip.AddrPort]model.Destination) error
	// Replace sets all entries, and deletes the others.
	Replace(all map[netip.AddrPort]model.Destination) error
	// Read returns all entries.
	Read() (map[netip.AddrPort]model.Destination, error)
}

// openTimeout limits how long a Service port's entry waits for Envoy to acknowledge the port's endpoints.
const openTimeout = time.Second

// destinationState tracks what the destination map lacks.
type destinationState struct {
	// used is set from the first local pod with the listeners for Services until the watch stops.
	used bool
	// written is set if this process has written to the map since it last cleared it.
	written bool
	// pending holds the changes for the next write. It is nil if that write must replace all entries.
	pending map[netip.AddrPort]model.Destination
	// writing holds the changes of the write in progress.
	writing map[netip.AddrPort]model.Destination
	// vacated are the entries whose observations are about an earlier Service or pod.
	vacated []netip.AddrPort
	// complete is set once all entries were written, until a write fails or the watch stops.
	complete bool
	// changed is closed and replaced when complete is set.
	changed chan struct{}
	// learned holds the result of TakeNewDestinations.
	learned map[netip.AddrPort]time.Time
	// err is the result of the last write, and failures counts the failed writes.
	err      error
	failures int
}

// add records changes, and reports whether a write is due. After a failure, writes wait for the next retry.
func (d *destinationState) add(changes map[netip.AddrPort]model.Destination, inputsComplete bool) bool {
	if d.pending == nil {
		return d.used && inputsComplete && d.err == nil
	}
	maps.Copy(d.pending, changes)
	return len(changes) > 0
}

func (d *destinationState) invalidate() { d.pending, d.complete = nil, false }

// writeDestinations brings the destination map up to date. Only one goroutine calls it.
func (p *Publisher) writeDestinations(ctx context.Context) {
	if vacated := p.takeVacated(); len(vacated) > 0 {
		p.cfg.DropObservations(vacated)
	}
	write := p.planWrite(ctx)
	if write == nil {
		return
	}
	err := write()
	p.mu.Lock()
	defer p.mu.Unlock()
	d := &p.destinations
	if d.writing = nil; err != nil {
		if d.err == nil {
			p.log.Error("cannot write the destination map; retrying", "error", err)
		}
		d.err = fmt.Errorf("write the destination map: %w", err)
		d.failures++
		d.invalidate()
		return
	}
	d.err = nil
	if d.pending != nil && !d.complete {
		d.complete = true
		close(d.changed)
		d.changed = make(chan struct{})
		p.kickMap.Send() // for takeVacated
	}
}

// noteVacated leaves entries for takeVacated. The caller holds mu.
func (p *Publisher) noteVacated(entries []netip.AddrPort) {
	d := &p.destinations
	if p.cfg.DropObservations == nil || !d.used && !p.cache.Held() { // the cache is held until the local pods are restored
		return
	}
	d.vacated = append(d.vacated, entries...)
	if len(entries) > 0 && d.complete {
		p.kickMap.Send()
	}
}

func (p *Publisher) takeVacated() []netip.AddrPort {
	p.mu.Lock()
	defer p.mu.Unlock()
	d := &p.destinations
	if !d.written { // the first write opens the kernel's maps
		return nil
	}
	vacated := d.vacated
	d.vacated = nil
	// The deletion of an entry drops its observations too, and each search for a pod's reads a whole map.
	return slices.DeleteFunc(vacated, func(at netip.AddrPort) bool {
		next, isPending := d.pending[at]
		return isPending && next == model.NotCaptured
	})
}

// planWrite returns the next write of the destination map, to be called without mu, or nil if none is due.
func (p *Publisher) planWrite(ctx context.Context) func() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	d := &p.destinations
	switch {
	case ctx.Err() != nil:
		return nil // a write would pin the map again after an uninstallation
	case !d.used && d.written:
		d.written = false // a failure is harmless, because no pod's rules use the map
		return func() error { return p.cfg.Destinations.Replace(nil) }
	case !d.used || !p.isComplete():
		return nil
	case d.pending == nil:
		all := p.engine.Destinations()
		p.clusters.closeRefused(all)
		p.clusters.omitCrowdedPods(all)
		d.written, d.pending = true, map[netip.AddrPort]model.Destination{}
		return func() error { return p.replaceDestinations(all) }
	case len(d.pending) == 0:
		return nil
	}
	immediate, opened := d.pending, map[netip.AddrPort]model.Destination{}
	d.pending = map[netip.AddrPort]model.Destination{}
	p.clusters.closeRefused(immediate)
	p.clusters.omitCrowdedPods(immediate)
	var awaited []cache.Key
	for at, destination := range immediate {
		keys := p.clusters.listCached(at)
		if service, routed := p.engine.FindRouted(at); routed && destination == model.ToServiceHTTP {
			if p.router.table.LacksPort(service, at.Port()) { // its paced rebuild must not delay the other entries
				d.pending[at] = destination
				delete(immediate, at)
				continue
			}
			keys = append(keys, p.router.table.Key())
		}
		if len(keys) > 0 && (destination == model.ToServiceHTTP || destination == model.ToServiceTCP) {
			awaited, opened[at] = append(awaited, keys...), destination
			delete(immediate, at)
		}
	}
	d.writing = immediate
	return func() error {
		if err := p.cfg.Destinations.Update(immediate); err != nil || len(opened) == 0 {
			return err
		}
		p.awaitEnvoy(ctx, awaited)
		return p.cfg.Destinations.Update(opened)
	}
}

// awaitEnvoy waits until Envoy has responded to the current state of keys. Before that, it would accept a connection
// and close it for lack of endpoints, ignore its routes, or send it to the previous Service with the same ClusterIP.
func (p *Publisher) awaitEnvoy(ctx context.Context, keys []cache.Key) {
	done := make(chan struct{})
	defer p.cache.Await(keys, func(cache.Result) { close(done) })()
	select {
	case <-done:
	case <-ctx.Done():
	case <-time.After(openTimeout):
		p.log.Debug("Service ports are captured before Envoy has their endpoints", "resources", len(keys))
	}
}
