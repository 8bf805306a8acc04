package kubernetes

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	clientgo "k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

const (
	// pollInterval is how long the registrars have to apply a change before they are polled, and the
	// interval between polls.
	pollInterval = time.Second
	// takeoverWindow is how long after it takes over a process assumes that the previous leader has already
	// offered each exported port. Waiting for the nodes again would be an outage for a peer that deletes its
	// imports when the session closes.
	takeoverWindow = 5 * time.Second
	// expireInterval is how often services without pods are checked for expiration.
	expireInterval = time.Minute
)

// Exporter tells a Federation which ports the pods of exported services serve. It plays the publisher's role
// in the federator, but does not configure Envoy. It follows the registry even while another replica is the
// leader, so that a service without pods is still known after a failover. It is safe for concurrent use.
type Exporter struct {
	log  *slog.Logger
	kube *kubeExporter

	mu     sync.Mutex
	engine *projection.Engine
	// set is true once SetExports has been called, and synced once the registry has delivered its initial
	// state.
	set, synced bool
	exported    map[model.ServiceKey][]model.Export
	// changed holds the exported services to report to the Federation.
	changed map[model.ServiceKey]struct{}
	// start is when the registry delivered its initial state. A service whose last pod was deleted before that
	// is unknown here, although registrars retain it. Until the retention period has passed, a service without
	// pods is therefore reported as uncertain, and is tracked in uncertain.
	start     time.Time
	uncertain map[model.ServiceKey]struct{}
	kick      chan struct{}
}

// NewExporter returns an Exporter that takes ownership of an empty engine.
func NewExporter(engine *projection.Engine, log *slog.Logger) *Exporter {
	return &Exporter{
		log: log, kube: newKubeExporter(), engine: engine, exported: map[model.ServiceKey][]model.Export{}, changed: map[model.ServiceKey]struct{}{}, kick: make(chan struct{}, 1),
		uncertain: map[model.ServiceKey]struct{}{},
	}
}

// SetExports implements federation.Publisher.
func (x *Exporter) SetExports(exports []model.Export) {
	x.mu.Lock()
	defer x.mu.Unlock()
	x.kube.setExports(exports)
	for key := range x.exported {
		x.changed[key] = struct{}{}
	}
	x.set, x.exported = true, map[model.ServiceKey][]model.Export{}
	for _, e := range exports {
		x.exported[e.Service] = append(x.exported[e.Service], e)
		x.changed[e.Service] = struct{}{}
	}
	trySignal(x.kick)
}

// SetPeers implements federation.Publisher. It does nothing, because only Envoy needs the peers.
func (*Exporter) SetPeers([]model.Peer) {}

// SetImports implements federation.Publisher. It does nothing, because only Envoy needs the imports.
func (*Exporter) SetImports([]model.ServiceKey, []model.Import) {}

// OnRegistry handles a registry event.
func (x *Exporter) OnRegistry(e registry.Event) {
	x.kube.onRegistry(e)
	x.mu.Lock()
	defer x.mu.Unlock()
	now := time.Now()
	switch e.Kind {
	case registry.Upsert:
		if err := x.engine.Upsert(e.Endpoint, now); err != nil {
			x.log.Warn("ignoring an invalid endpoint", "uid", e.Endpoint.UID, "error", err)
		}
	case registry.Delete:
		x.engine.Delete(e.UID, e.Generation, now)
	case registry.Complete:
		if !x.synced {
			x.synced, x.start = true, now
		}
		x.engine.Synced()
		trySignal(x.kick)
	}
	x.collectChanges()
}

// WatchServices follows the exported Kubernetes Services until ctx is canceled. Call it once, for the life of the process.
func (x *Exporter) WatchServices(ctx context.Context, client clientgo.Interface) {
	var watching sync.WaitGroup
	defer watching.Wait()
	watching.Go(func() { x.kube.watch(ctx, client, x.log) })
	x.kube.collectChanges(ctx, func() { trySignal(x.kick) })
}

// withinRetention reports whether a service may be unknown only because this process started after the
// service's last pod was deleted.
func (x *Exporter) withinRetention() bool { return time.Since(x.start) < x.engine.Retention() }

// collectChanges records which exported services have changed or expired. The caller holds mu.
func (x *Exporter) collectChanges() {
	if len(x.uncertain) > 0 && !x.withinRetention() {
		maps.Copy(x.changed, x.uncertain)
		clear(x.uncertain)
		trySignal(x.kick)
	}
	x.engine.Reusable(time.Now()) // no pod resolves this engine's addresses
	x.engine.Expire(time.Now())
	for changes := x.engine.TakeDirty(); len(changes) > 0; changes = x.engine.TakeDirty() {
		for _, c := range changes {
			if _, ok := x.exported[c.Service]; ok && (c.Shape || c.Clusters || c.Gone) {
				x.changed[c.Service] = struct{}{}
				trySignal(x.kick)
			}
			if view, ok := x.engine.Shape(c.Service); ok && len(view.Await) > 0 {
				x.engine.Advance(c.Service, view.Token) // there is no Envoy to wait for
			}
		}
	}
}

// Run passes changed services to changed until ctx is canceled; see publisher.Exports. A service with
// a new exported port waits until poll reports that port as open on all nodes.
func (x *Exporter) Run(ctx context.Context, poll func(context.Context) []NodeReport, changed func([]projection.Served)) {
	g, elected := newGate(poll, x.log), time.Now()
	expire := time.NewTicker(expireInterval)
	defer expire.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-expire.C:
			x.mu.Lock()
			x.collectChanges()
			x.mu.Unlock()
			continue
		case <-x.kick:
		}
		// A change that arrives during the wait belongs to the next round, so it also waits a full
		// pollInterval.
		due := x.takeChanged()
		if x.isTakingOver(elected) {
			g.markReleased(due)
		}
		if services := g.releaseIdentities(due); len(services) > 0 {
			changed(services)
		}
		g.holdServices(due)
		if len(g.waiting) == 0 {
			continue
		}
		if !sleep.For(ctx, pollInterval) {
			return
		}
		if services := g.releaseServices(ctx); len(services) > 0 && ctx.Err() == nil {
			changed(services)
		}
		if len(g.waiting) > 0 {
			trySignal(x.kick)
		}
	}
}

// isTakingOver reports whether this process became the leader, or got all endpoints, within takeoverWindow.
func (x *Exporter) isTakingOver(elected time.Time) bool {
	x.mu.Lock()
	defer x.mu.Unlock()
	return min(time.Since(elected), time.Since(x.start)) < takeoverWindow
}

// takeChanged returns and clears the changed services. It returns nil until the exports and all endpoints are
// known.
func (x *Exporter) takeChanged() []projection.Served {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !x.set || !x.synced {
		return nil
	}
	out := x.kube.takeChanged()
	for i, s := range out {
		out[i].Exports = x.exported[s.Key]
	}
	for _, key := range slices.SortedFunc(maps.Keys(x.changed), model.ServiceKey.Compare) {
		if key.Kube {
			continue
		}
		s := x.engine.Served(key)
		s.Exports = x.exported[key]
		if s.Uncertain = len(s.Exports) > 0 && len(s.Ports) == 0 && x.withinRetention(); s.Uncertain {
			x.uncertain[key] = struct{}{}
		} else {
			delete(x.uncertain, key)
		}
		out = append(out, s)
	}
	clear(x.changed)
	return out
}
