package kube

import (
	"context"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
)

// watchState is the state of the watch of Services and EndpointSlices. The zero value is a stopped watch.
type watchState struct {
	cancel context.CancelFunc
	// servicesListed and slicesListed are set once the first complete list has arrived.
	servicesListed, slicesListed bool
	// isConfirmed is set once the endpoints of those lists are confirmed. confirmErr is the result of the last attempt.
	isConfirmed bool
	confirmErr  error
}

func (w watchState) isListed() bool { return w.servicesListed && w.slicesListed }

func (w watchState) needsConfirmation() bool {
	return w.isListed() && !w.isConfirmed || w.confirmErr != nil
}

// runWatch runs the source while something uses the mesh for Services, until ctx is canceled.
func (p *Publisher) runWatch(ctx context.Context) {
	var source sync.WaitGroup
	defer source.Wait()
	p.kickWatch.Send() // the snapshot may have labeled namespaces
	p.kickWatch.Run(ctx, func() {
		var start bool
		p.update(func() {
			if p.canStop() {
				p.stop()
			}
			start = p.cfg.Source != nil && p.watch.cancel == nil && p.isNeeded()
		})
		if !start {
			return
		}
		source.Wait() // for the previous run, which is canceled
		ctx, cancel := context.WithCancel(ctx)
		p.update(func() { p.watch.cancel = cancel })
		p.log.Info("watching Kubernetes Services")
		source.Go(func() { p.cfg.Source.Run(ctx, func(b services.Batch) { p.applyWatched(ctx, b) }) })
	})
}

func (p *Publisher) applyWatched(ctx context.Context, b services.Batch) {
	p.updatePaced(func() {
		if ctx.Err() != nil {
			return // stop has cleared the engine
		}
		b.Received = time.Now()
		p.engine.Apply(b)
		p.watch.servicesListed = p.watch.servicesListed || b.AllServices
		p.watch.slicesListed = p.watch.slicesListed || b.AllSlices
	})
}

// canStop reports whether stop should be called. A watch that is still listing continues. Otherwise, a pod whose ADD
// times out in a large cluster would start the list over with every attempt.
func (p *Publisher) canStop() bool {
	if p.watch.cancel != nil {
		return p.isIdle() && (p.watch.isListed() || p.cfg.Source.Health() != nil)
	}
	return (p.snapshot.exists || p.destinations.used) && p.isIdle()
}

// stop stops the watch, and clears the Services, the snapshot and the destination map.
func (p *Publisher) stop() {
	if p.watch.cancel != nil {
		p.watch.cancel()
		p.log.Info("stopped watching Kubernetes Services")
	}
	p.watch = watchState{}
	p.engine.Apply(services.Batch{AllServices: true, AllSlices: true})
	p.engine.TakeUnsaved()
	p.snapshot = snapshotState{obsolete: true}
	p.destinations.used, p.destinations.vacated = false, nil
	p.destinations.invalidate()
	p.kickSave.Send()
	p.kickMap.Send()
}
