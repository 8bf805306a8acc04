package collect

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/netip"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	auditcollect "github.com/portolan-mesh/portolan/registrar/internal/inspect/audit/collect"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// Counters reads the call counters of this node's Envoy, and remembers the latest calls. Safe for concurrent use.
type Counters struct {
	cfg nodemetrics.Config
	// recent holds the flows that start on this node or enter the mesh here, and is sampled periodically. inbound is
	// sampled only when explain asks for it.
	recent, inbound *traffic.Recorder
	// dating guards timeline. It is held while Envoy is read, so that samples are applied in order.
	dating   *semaphore.Weighted
	timeline auditcollect.Timeline
	// limits is nil until Envoy has been read.
	limits atomic.Pointer[nodemetrics.Limits]
}

// NewCounters returns a reader for the admin socket cfg.Envoy. If that is empty, every read fails.
func NewCounters(cfg nodemetrics.Config) *Counters {
	c := &Counters{cfg: cfg, dating: semaphore.NewWeighted(1)}
	c.recent, c.inbound = traffic.NewRecorder(c.readCallCounts), traffic.NewRecorder(c.readInboundCounts)
	return c
}

// Run samples the counters until ctx is canceled.
func (c *Counters) Run(ctx context.Context) { c.recent.Run(ctx) }

func (c *Counters) isEnabled() bool { return c.cfg.Envoy != "" }

// errNoAdmin is the error of every read if Counters is not enabled.
var errNoAdmin = errors.New("the registrar runs without --envoy-admin-path")

// listEjected returns the addresses of the hosts that an Envoy cluster has ejected.
func (c *Counters) listEjected(ctx context.Context, cluster string) ([]netip.Addr, error) {
	if !c.isEnabled() {
		return nil, errNoAdmin
	}
	return c.cfg.FindEnvoy().ListEjected(ctx, cluster)
}

// readTraffic returns the calls that this node's Envoy has counted.
func (c *Counters) readTraffic(ctx context.Context) (traffic.Counters, error) {
	return c.readCallMetrics(ctx, (*nodemetrics.Handler).WriteCalls, traffic.Parse)
}

// readCallCounts is like readTraffic, but omits the latencies, which are most of Envoy's work.
func (c *Counters) readCallCounts(ctx context.Context) (traffic.Counters, error) {
	return c.readCallMetrics(ctx, (*nodemetrics.Handler).WriteCallCounts, traffic.Parse)
}

// readInboundCounts is like readCallCounts, for the calls that this node's pods have received.
func (c *Counters) readInboundCounts(ctx context.Context) (traffic.Counters, error) {
	return c.readCallMetrics(ctx, (*nodemetrics.Handler).WriteCallCounts, traffic.ParseInbound)
}

func (c *Counters) readCallMetrics(ctx context.Context, write func(*nodemetrics.Handler, context.Context, io.Writer) error,
	parse func(io.Reader) (traffic.Counters, error),
) (traffic.Counters, error) {
	if !c.isEnabled() {
		return traffic.Counters{}, errNoAdmin
	}
	var metrics bytes.Buffer
	envoy := nodemetrics.New(c.cfg)
	if err := write(envoy, ctx, &metrics); err != nil {
		return traffic.Counters{}, err
	}
	return parse(&metrics)
}
