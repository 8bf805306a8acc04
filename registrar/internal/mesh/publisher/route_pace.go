package publisher

import (
	"context"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
)

const (
	// tableDelayFactor limits the time spent on updates of the route table. Each update that takes t postpones
	// later updates by tableDelayFactor*t, so that a stream of changes uses about 5% of one core.
	tableDelayFactor = 20
	// tableBurst is how much delay an idle period cancels, so that a few changes in a row do not wait.
	tableBurst = 2 * time.Second
	// maxTableDelay limits the delay, because a slow acknowledgement may have other causes than the table.
	maxTableDelay = time.Second
	// routesTimeout limits how long a name waits for Envoy to acknowledge its routes.
	routesTimeout = time.Second
)

// tablePace decides when the route table may be rebuilt. Guarded by Publisher.mu.
type tablePace struct {
	notBefore time.Time
	// delayed is set while a rebuild is delayed, and is closed after the rebuild.
	delayed chan struct{}
	timer   *time.Timer
	// measuring is set while Envoy's time for a table is being measured.
	measuring bool
}

// charge postpones later rebuilds for work that lasted from start until now.
func (t *tablePace) charge(start, now time.Time) {
	delay := max(t.notBefore.Sub(now), -tableBurst) + tableDelayFactor*now.Sub(start)
	t.notBefore = now.Add(min(delay, maxTableDelay))
}

// endDelay cancels the timer of a delayed rebuild, and wakes those who wait for it.
func (t *tablePace) endDelay() {
	if t.delayed != nil {
		t.timer.Stop()
		close(t.delayed)
		t.delayed, t.timer = nil, nil
	}
}

// scheduleRebuild rebuilds the table as soon as its pace allows. The caller holds mu.
func (p *Publisher) scheduleRebuild() {
	pace := &p.table.pace
	if pace.delayed != nil {
		return
	}
	wait := pace.notBefore.Sub(p.cfg.Now())
	if wait <= 0 {
		p.rebuildTable()
		return
	}
	delayed := make(chan struct{})
	pace.delayed = delayed
	pace.timer = time.AfterFunc(wait, func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		if pace.delayed == delayed {
			p.rebuildTable()
		}
	})
}

// chargeEnvoyTime charges the time until Envoy acknowledges the table that is in the cache. It skips the table of
// a small mesh, whose acknowledgement says more about Envoy's other work. The caller holds mu.
func (p *Publisher) chargeEnvoyTime() {
	pace := &p.table.pace
	if pace.measuring || !p.table.services.isIndexed() || p.cache.Held() {
		return
	}
	pace.measuring = true
	start := p.cfg.Now()
	p.cache.Await(routeTableKeys(), func(cache.Result) {
		p.mu.Lock()
		defer p.mu.Unlock()
		pace.measuring = false
		pace.charge(start, p.cfg.Now())
	})
}

// awaitRoutes waits for a delayed rebuild of the table, and then until Envoy acknowledges the table.
func (p *Publisher) awaitRoutes(ctx context.Context) {
	p.mu.Lock()
	delayed := p.table.pace.delayed
	p.mu.Unlock()
	if delayed != nil {
		select {
		case <-delayed:
		case <-ctx.Done():
		}
	}
	ctx, cancel := context.WithTimeout(ctx, routesTimeout)
	defer cancel()
	if _, err := p.awaitOnce(ctx, routeTableKeys(), currentSubscribers); err != nil {
		p.log.Debug("names are published before Envoy has their routes", "error", err)
	}
}

func routeTableKeys() []cache.Key { return []cache.Key{{Kind: cache.Route, Name: resource.RoutesName}} }
