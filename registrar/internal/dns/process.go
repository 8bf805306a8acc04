package dns

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"

	dnsv1 "github.com/portolan-mesh/portolan/api/dns/v1"
	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/forward"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/pods"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/responder"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/host/unixsocket"
)

// Alive keeps the capture of port 53 alive in one pod; see pods.Alive.
type Alive = pods.Alive

// Config configures the mesh-DNS process.
type Config struct {
	// Socket is where the registrar sends the table.
	Socket string
	// StateFile is the path of the file that stores the last table.
	StateFile string
	// HTTP is the loopback address of /metrics and /healthz; empty for none.
	HTTP string
	// Registry gets the process's metrics. Required.
	Registry *prometheus.Registry
	// OpenAlive opens the capture of port 53 in the network namespace at a path. Required;
	// plugins/capture implements it.
	OpenAlive func(netns string) (Alive, error)
	// Log is required.
	Log *slog.Logger
	// Limits restrict concurrent upstream lookups; the zero value selects the defaults.
	Limits forward.Limits
}

func (c *Config) validateAndDefault() error {
	switch {
	case !filepath.IsAbs(c.Socket):
		return fmt.Errorf("socket %q of mesh DNS is not an absolute path", c.Socket)
	case !filepath.IsAbs(c.StateFile):
		return fmt.Errorf("state file %q of mesh DNS is not an absolute path", c.StateFile)
	case c.Registry == nil || c.OpenAlive == nil || c.Log == nil:
		return errors.New("mesh DNS: Registry, OpenAlive and Log are required")
	}
	if c.Limits == (forward.Limits{}) {
		c.Limits = forward.DefaultLimits()
	}
	return nil
}

// Run runs the mesh-DNS process until ctx is canceled. It serves the last saved table immediately and
// receives newer tables from the registrar. While another process serves the same socket, Run waits. On
// cancellation, if a successor is waiting, Run keeps serving until the successor does; otherwise it withdraws
// the capture of port 53 from every pod. An error means that the process could not start.
func Run(ctx context.Context, cfg Config) error {
	if err := cfg.validateAndDefault(); err != nil {
		return err
	}
	// From now on clients can connect; they wait until the last table is served.
	locks := &handoverLocks{socket: cfg.Socket}
	defer locks.close()
	listener, err := listenSocket(ctx, cfg.Socket, locks, cfg.Log)
	if err != nil {
		if ctx.Err() != nil {
			return nil
		}
		return err
	}
	defer listener.Close()
	// Start HTTP only now, because the predecessor uses the same address.
	health := &health{}
	web := serveHTTP(ctx, cfg, health)
	defer web.stop(context.WithoutCancel(ctx))
	if err := os.MkdirAll(filepath.Dir(cfg.StateFile), 0o700); err != nil {
		return fmt.Errorf("directory of the state file: %w", err)
	}
	p := newProcess(cfg)
	p.restoreTable(ctx)
	if err := locks.markServing(); err != nil {
		return err
	}
	rpc := unixsocket.GRPCServer(grpc.MaxRecvMsgSize(dnsv1.MaxMessage), grpc.WaitForHandlers(true))
	dnsv1.RegisterMeshDNSServiceServer(rpc, p.server)
	var running sync.WaitGroup
	served := make(chan error, 1)
	running.Go(func() { served <- rpc.Serve(listener) })
	endSaving := p.startSaver(ctx)
	health.setServing(true)
	cfg.Log.Info("mesh DNS started", "socket", cfg.Socket)

	select {
	case <-ctx.Done():
		err = nil
	case err = <-served:
		err = fmt.Errorf("serve the table's socket: %w", err)
	}
	health.setServing(false)
	hasSuccessor := locks.markStopping()
	if hasSuccessor {
		// The successor reads the saved table and takes over the addresses.
		endSaving()
		web.stop(context.WithoutCancel(ctx))
	}
	rpc.Stop() // closes the listener
	p.server.receivers.Wait()
	if hasSuccessor && locks.awaitSuccessor(context.WithoutCancel(ctx)) {
		cfg.Log.Info("another mesh-DNS process has taken over")
		p.pods.HandOver()
	} else {
		p.pods.Close()
	}
	endSaving()
	running.Wait()
	return err
}

// startSaver saves the table whenever it changes. The returned function stops the saver after the last change
// is saved; it may be called twice.
func (p *process) startSaver(ctx context.Context) (end func()) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var saving sync.WaitGroup
	saving.Go(func() { p.saver.run(ctx) })
	return func() {
		cancel()
		saving.Wait()
	}
}

// process holds the components of the mesh-DNS process.
type process struct {
	cfg    Config
	table  *table.Table
	pods   *pods.Set
	server *server
	saver  *saver
}

func newProcess(cfg Config) *process {
	p := &process{cfg: cfg, table: table.New()}
	limiter := forward.NewLimiter(cfg.Limits)
	m := newMetrics(cfg.Registry, p.table, limiter)
	forwardMetrics := forward.NewMetrics(cfg.Registry)
	newForwarder := func(dial forward.DialFunc) pods.Forwarder {
		return forward.New(forward.Config{Dial: dial, Metrics: forwardMetrics})
	}
	p.saver = newSaver(table.File{Path: cfg.StateFile}, p.table, m, cfg.Log)
	p.server = &server{table: p.table, changed: p.saver.markDirty, metrics: m, log: cfg.Log}
	p.pods = pods.New(pods.Config{
		Responder: responder.New(p.table), NewForwarder: newForwarder, Limiter: limiter,
		Upstreams: p.table.Upstreams, OpenAlive: cfg.OpenAlive, OnChange: p.server.podChanged,
		Metrics: pods.NewMetrics(cfg.Registry), Log: cfg.Log, Port: dnsv1.Port, Mark: capture.Mark, EnsureZone: capture.EnsureQueryZone,
	})
	p.server.pods = p.pods
	return p
}

// restoreTable serves the last saved table. Errors are only logged, because the registrar will send a new
// table.
func (p *process) restoreTable(ctx context.Context) {
	last, err := p.saver.file.Load()
	if err != nil {
		if corrupt := (*table.CorruptError)(nil); errors.As(err, &corrupt) {
			p.server.metrics.corrupt.Inc()
		}
		p.cfg.Log.Error("last table not restored; names are served when the registrar connects", "error", err)
		return
	}
	if last == nil {
		p.cfg.Log.Info("no last table; names are served when the registrar connects")
		return
	}
	change, err := table.ChangeFrom(last)
	if err == nil {
		_, err = p.table.Apply(change)
	}
	if err != nil {
		p.cfg.Log.Error("last table not restored; names are served when the registrar connects", "error", err)
		return
	}
	p.pods.Apply(ctx, nil, p.table.Pods())
	p.cfg.Log.Info("last table restored", "names", len(last.GetNames()), "pods", len(last.GetPods()))
}
