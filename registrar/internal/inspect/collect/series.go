package collect

import (
	"context"
	"time"

	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// seriesInterval is how often WatchSeries counts Envoy's series.
	seriesInterval = time.Minute
	// seriesRetryInterval replaces it after a failure. It is well below the time for which Envoy drains a listener.
	seriesRetryInterval = 5 * time.Second
	// refreshTimeout limits how long check waits for that count.
	refreshTimeout = time.Second
)

// WatchSeries keeps ListExcesses current, and passes the namespaces that own series to keep, until ctx is canceled.
func (c *Counters) WatchSeries(ctx context.Context, keep func(namespaces []string)) {
	for delay := time.Duration(0); c.isEnabled() && sleep.For(ctx, delay); {
		delay = seriesRetryInterval
		if namespaces, err := nodemetrics.New(c.cfg).ListNamespaces(ctx); err == nil {
			keep(namespaces)
			delay = seriesInterval
		}
		_, _ = c.readLimits(ctx) // the access command reports an error that persists
	}
}

// refreshExcesses brings ListExcesses up to date, unless Envoy is slow. Other checks report an Envoy that does not respond.
func (c *Counters) refreshExcesses(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, refreshTimeout)
	defer cancel()
	_, _ = c.readLimits(ctx)
}

// readLimits returns the limits that Envoy has reached, and stores them for ListExcesses.
func (c *Counters) readLimits(ctx context.Context) (nodemetrics.Limits, error) {
	if !c.isEnabled() {
		return nodemetrics.Limits{}, errNoAdmin
	}
	limits, err := nodemetrics.New(c.cfg).ReadLimits(ctx)
	if err == nil {
		c.limits.Store(&limits)
	}
	return limits, err
}

// ListExcesses returns the tables of series that were full when Envoy was last read.
func (c *Counters) ListExcesses() (excesses []model.Excess) {
	if limits := c.limits.Load(); limits != nil {
		for _, table := range limits.Full {
			excesses = append(excesses, table.ToExcess())
		}
	}
	return excesses
}
