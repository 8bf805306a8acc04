package kube

import (
	"context"
	"slices"
	"time"

	"golang.org/x/time/rate"
	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// Records reads the registry's records without relying on its watch.
type Records interface {
	// ListCurrent returns at least the records of a namespace on these nodes. An empty name stands for an unknown node.
	ListCurrent(ctx context.Context, namespace string, nodes []string) ([]model.Endpoint, error)
}

// Every node asks about each new unmeshed pod of a labeled namespace. After a burst of confirmRounds rounds, one round in each
// confirmInterval covers all pods that have appeared meanwhile.
const (
	confirmRounds   = 10
	confirmInterval = time.Second
)

// maxConfirmDelay limits the pause after failed rounds, which all nodes have at the same time.
const maxConfirmDelay = 4 * time.Second

// runConfirmations asks the API server whether new endpoints without a record use the mesh, until ctx is canceled. A mesh pod's
// record normally arrives before its endpoint, and then causes no request.
func (p *Publisher) runConfirmations(ctx context.Context) {
	limiter := rate.NewLimiter(rate.Every(confirmInterval), confirmRounds)
	var delay time.Duration
	p.kickConfirm.Run(ctx, func() {
		p.mu.Lock()
		isDue := len(p.engine.ListUnconfirmed()) > 0 || p.watch.needsConfirmation()
		p.mu.Unlock()
		if !isDue || limiter.Wait(ctx) != nil {
			return
		}
		if p.confirmEndpoints(ctx) {
			delay = 0
			return
		}
		delay = min(2*delay+confirmInterval, maxConfirmDelay)
		sleep.For(ctx, wait.Jitter(delay, 1))
	})
}

// confirmEndpoints makes one round, and reports whether it succeeded. After a failure, publishChanges asks for the next.
func (p *Publisher) confirmEndpoints(ctx context.Context) bool {
	p.mu.Lock()
	waiting, wasListed := p.engine.ListUnconfirmed(), p.watch.isListed()
	p.mu.Unlock()
	var failure error
	for namespace, endpoints := range waiting {
		var nodes []string
		for _, ep := range endpoints {
			nodes = append(nodes, ep.Node)
		}
		slices.Sort(nodes)
		records, err := p.cfg.Records.ListCurrent(ctx, namespace, slices.Compact(nodes))
		if failure = err; err != nil {
			break
		}
		p.update(func() { p.engine.Confirm(endpoints, records) })
	}
	p.update(func() {
		if failure != nil && p.watch.confirmErr == nil && ctx.Err() == nil {
			p.log.Error("cannot tell whether new pods use the mesh; they get no calls yet", "error", failure)
		}
		p.watch.confirmErr = failure
		p.watch.isConfirmed = p.watch.isConfirmed || wasListed && p.watch.isListed() && failure == nil
	})
	return failure == nil
}
