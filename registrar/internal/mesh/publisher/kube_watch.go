package publisher

import (
	"context"
	"sync"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
)

// kubeWatch is the state of the watch of Services and EndpointSlices. The zero value is a stopped watch.
type kubeWatch struct {
	cancel context.CancelFunc
	// servicesListed and slicesListed are set once the first complete list has arrived.
	servicesListed, slicesListed bool
}

func (w kubeWatch) isListed() bool { return w.servicesListed && w.slicesListed }

// runWatch runs the source while something uses the mesh for Services, until ctx is canceled.
func (k *kubeServices) runWatch(ctx context.Context) {
	var source sync.WaitGroup
	defer source.Wait()
	k.kickWatch.Send() // the snapshot may have labeled namespaces
	k.kickWatch.Run(ctx, func() {
		var start bool
		k.update(func() {
			if k.canStop() {
				k.stop()
			}
			start = k.cfg.Source != nil && k.watch.cancel == nil && k.isNeeded()
		})
		if !start {
			return
		}
		source.Wait() // for the previous run, which is canceled
		ctx, cancel := context.WithCancel(ctx)
		k.update(func() { k.watch.cancel = cancel })
		k.log.Info("watching Kubernetes Services")
		source.Go(func() { k.cfg.Source.Run(ctx, func(b services.Batch) { k.applyWatched(ctx, b) }) })
	})
}

func (k *kubeServices) applyWatched(ctx context.Context, b services.Batch) {
	k.updatePaced(func() {
		if ctx.Err() != nil {
			return // stop has cleared the engine
		}
		k.engine.Apply(b)
		k.watch.servicesListed = k.watch.servicesListed || b.AllServices
		k.watch.slicesListed = k.watch.slicesListed || b.AllSlices
	})
}

// canStop reports whether stop should be called. A watch that is still listing continues. Otherwise, a pod whose ADD
// times out in a large cluster would start the list over with every attempt.
func (k *kubeServices) canStop() bool {
	if k.watch.cancel != nil {
		return k.isIdle() && (k.watch.isListed() || k.cfg.Source.Health() != nil)
	}
	return (k.snapshot.exists || k.destinations.used) && k.isIdle()
}

// stop stops the watch, and clears the Services, the snapshot and the destination map.
func (k *kubeServices) stop() {
	if k.watch.cancel != nil {
		k.watch.cancel()
		k.log.Info("stopped watching Kubernetes Services")
	}
	k.watch = kubeWatch{}
	k.engine.Apply(services.Batch{AllServices: true, AllSlices: true})
	k.engine.TakeUnsaved()
	k.snapshot = kubeSnapshot{obsolete: true}
	k.destinations.used = false
	k.destinations.invalidate()
	k.kickSave.Send()
	k.kickMap.Send()
}
