package collect

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"time"

	nodemetrics "github.com/portolan-mesh/portolan/registrar/internal/envoy/metrics"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
)

// Counters reads the call counters of this node's Envoy, and remembers the latest calls. Safe for concurrent use.
type Counters struct {
	cfg nodemetrics.Config
	// recent holds the flows that start on this node or enter the mesh here, and is sampled periodically. inbound is
	// sampled only when explain asks for it.
	recent, inbound *traffic.Recorder
}

// NewCounters returns a reader for the admin socket cfg.Envoy. If that is empty, every read fails.
func NewCounters(cfg nodemetrics.Config) *Counters {
	c := &Counters{cfg: cfg}
	c.recent, c.inbound = traffic.NewRecorder(c.readCallCounts), traffic.NewRecorder(c.readInboundCounts)
	return c
}

// Run samples the counters until ctx is canceled.
func (c *Counters) Run(ctx context.Context) { c.recent.Run(ctx) }

func (c *Counters) isEnabled() bool { return c.cfg.Envoy != "" }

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
		return traffic.Counters{}, errors.New("the registrar runs without --envoy-admin-path")
	}
	var metrics bytes.Buffer
	envoy := nodemetrics.New(c.cfg)
	if err := write(envoy, ctx, &metrics); err != nil {
		return traffic.Counters{}, err
	}
	return parse(&metrics)
}

// envoyCallers is what the newest Envoy has counted.
type envoyCallers struct {
	calls   nodemetrics.InboundCounts
	started time.Time
	limits  nodemetrics.Limits
}

func (c *Counters) readEnvoyCallers(ctx context.Context) (envoyCallers, error) {
	if !c.isEnabled() {
		return envoyCallers{}, errors.New("the registrar runs without --envoy-admin-path")
	}
	calls, err := nodemetrics.New(c.cfg).ReadInbound(ctx)
	if err != nil {
		return envoyCallers{}, err
	}
	// Envoy creates its admin socket when it starts. Its uptime statistic lags by seconds, so it would give a different
	// start each time. If another Envoy has taken over since the first request, its start only understates what is known.
	socket, err := os.Stat(c.cfg.Envoy)
	if err != nil {
		return envoyCallers{calls: calls}, err
	}
	limits, err := nodemetrics.New(c.cfg).ReadLimits(ctx)
	return envoyCallers{calls: calls, started: socket.ModTime(), limits: limits}, err
}
