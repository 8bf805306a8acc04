package publisher

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resource"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/projection"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/batch"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/exportedpods"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kube"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/routetable"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/rulebudget"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/series"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/slowstart"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Config holds the parameters of New. The Publisher owns Engine from then on.
type Config struct {
	Engine  *projection.Engine
	Cache   *cache.Cache
	Catalog Catalog
	Names   Names
	Log     *slog.Logger
	// HasOldEnvoy reports whether a replaced Envoy is connected. It may be nil.
	HasOldEnvoy func() bool
	// Domain and TrustDomain of the mesh, and its address ranges.
	Domain      string
	TrustDomain string
	VIPRanges   []netip.Prefix
	// NamesDir is as in resource.Pod.
	NamesDir string
	// Self is this node's locality at the start; load assignments prefer it.
	Self model.Locality
	// Exports may be nil if nothing is exported.
	Exports Exports
	// ExportedPods is told about the pods of exported Kubernetes Services. It may be nil.
	ExportedPods *exportedpods.Queue
	// CheckWorkers returns an error until Envoy's workers accept connections. If it is nil, they are
	// assumed to.
	CheckWorkers func(ctx context.Context) error
	// Ingress are the node's addresses for other meshes.
	Ingress []netip.AddrPort
	// IngressIdentity is the identity that the ingress uses to call pods on behalf of cleartext peers.
	IngressIdentity model.Identity
	// RuleBudget decides which access rules Envoy gets. Only the Publisher sets its claims. If it is nil, the Publisher
	// creates one that enforces the shares.
	RuleBudget *rulebudget.Budget
	// PortMap is the node's port map. If it is nil, every pod needs its own sets of TCP ports.
	PortMap kube.Destinations
	// Kube configures calls to Kubernetes Services and pod addresses.
	Kube kube.Options
	// Series is told about the pods. It may be nil.
	Series *series.Holder
	// XDSSocket is named in messages when no Envoy is connected.
	XDSSocket string
	// RetireDelay is how long a change of the default port keeps a cluster that routes no longer use, for the retries of
	// requests that were routed to that cluster.
	RetireDelay time.Duration
	// Shares says whether what exceeds a namespace's share is refused.
	Shares model.ShareMode
	// PortMode is the value of services.port.
	PortMode model.PortMode
	// Now is the clock.
	Now func() time.Time
}

// Publisher is the only writer of the projection and of the xDS cache. Its
// methods are safe for concurrent use; none waits for a file, a process or a
// stream unless its name begins with Await.
type Publisher struct {
	cfg   Config
	log   *slog.Logger
	cache *cache.Cache
	kube  *kube.Publisher
	ports *Ports

	// mu guards everything below, and the engine.
	mu          sync.Mutex
	engine      *projection.Engine
	assignments *assignments
	// synced is set once the registry has delivered all its records, and connected while an Envoy is connected.
	synced, connected bool
	// complete is set once the registry is synced and all of its services have reached the cache.
	complete bool
	// changed is closed and replaced whenever synced or connected change, and with
	// every change of the projection while watched is above zero.
	changed chan struct{}
	watched int

	pending pendingChanges
	// awaited is the step for which each service waits for acknowledgements.
	awaited map[model.ServiceKey]*awaitedStep
	// withdrawn holds the callers that wait for the withdrawal of an endpoint, by UID.
	withdrawn map[string][]withdrawal

	clusters *clusterTable
	routes   *routetable.Hostnames
	dns      nameTable
	pods     *podTable
	exports  *exportTable
	mirrors  *mirrors
	// oldest returns when the oldest local attachment was created; nil before ReuseAddresses.
	oldest func() (time.Time, bool)
	// kickSave and kickNames wake runBackground for work that must not be done under mu.
	kickSave, kickNames kick.Signal
	// kickKube wakes Run when an exported Kubernetes Service has changed.
	kickKube kick.Signal
}

// withdrawal is a caller that waits until an endpoint is removed from its service.
type withdrawal struct {
	service model.ServiceKey
	gone    chan struct{}
}

// New returns a Publisher for an engine that has loaded the saved services and
// a cache that does not respond yet.
func New(cfg Config) (*Publisher, error) {
	kickKube := kick.New()
	forServices, err := kube.New(kube.Config{
		Options: cfg.Kube, Cache: cfg.Cache, Log: cfg.Log, TrustDomain: cfg.TrustDomain, Zone: cfg.Self.Zone, Shares: cfg.Shares, PortMode: cfg.PortMode,
		KickExports: kickKube,
	})
	if err != nil {
		return nil, err
	}
	p := &Publisher{
		cfg: cfg, log: cfg.Log, cache: cfg.Cache, kube: forServices, engine: cfg.Engine, assignments: &assignments{self: cfg.Self},
		changed:   make(chan struct{}),
		pending:   pendingChanges{},
		awaited:   map[model.ServiceKey]*awaitedStep{},
		withdrawn: map[string][]withdrawal{},
		kickSave:  kick.New(),
		kickNames: kick.New(),
		kickKube:  kickKube,
		dns:       newNameTable(),
		mirrors:   &mirrors{cache: cfg.Cache, log: cfg.Log, routes: map[model.RouteKey]struct{}{}},
		ports:     newPorts(cfg.PortMap, cfg.Log, cfg.Now),
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	tables := routetable.Config{Lock: &p.mu, Cache: cfg.Cache, Log: cfg.Log, Now: cfg.Now, TrustDomain: cfg.TrustDomain}
	p.routes, err = routetable.NewHostnames(tables, cfg.Domain, cfg.Engine)
	if err != nil {
		return nil, err
	}
	p.exports = newExportTable(cfg, p.assignments)
	p.pods = newPodTable(cfg, p.exports)
	p.clusters = &clusterTable{
		engine: cfg.Engine, cache: cfg.Cache, log: cfg.Log, node: cfg.Kube.Node, trustDomain: cfg.TrustDomain,
		assignments: p.assignments, exports: p.exports, routes: p.routes, pending: p.pending,
		byName: map[string]cachedCluster{}, names: map[model.ServiceKey]map[string]struct{}{},
	}
	p.assignments.slowStart = slowstart.New(&p.mu, cfg.Now, p.clusters.renewWeights)
	b, hold := batch.New(cfg.Log), resource.HoldCluster()
	b.Put(cache.WildcardCluster, hold.GetName(), hold)
	b.ApplyTo(cfg.Cache)
	return p, nil
}

// Kube returns the publisher of Kubernetes Services and pod IPs.
func (p *Publisher) Kube() *kube.Publisher { return p.kube }

// Ports returns the publisher of the TCP ports that pods capture.
func (p *Publisher) Ports() *Ports { return p.ports }

// TCPPorts returns the sorted addresses and ports of raw TCP, for the pods that do not use the port map. The caller
// must not change the slice.
func (p *Publisher) TCPPorts() []model.TCPPort { return p.ports.list() }

// IsPortMapReady reports whether the port map holds the mesh's TCP ports. Otherwise each pod needs TCPPorts.
func (p *Publisher) IsPortMapReady() bool { return p.ports.portMap.ready.Load() }

// OnRegistry applies one event of the registry's watch.
func (p *Publisher) OnRegistry(ev registry.Event) {
	p.kube.OnRegistry(ev)
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.cfg.Now()
	switch ev.Kind {
	case registry.Upsert:
		if err := p.engine.Upsert(ev.Endpoint, now); err != nil {
			p.log.Warn("ignoring an invalid endpoint", "uid", ev.Endpoint.UID, "error", err)
		}
	case registry.Delete:
		p.engine.Delete(ev.UID, ev.Generation, now)
	case registry.Complete:
		p.synced = true
		p.engine.Synced()
		p.applyExports(nil) // the pods must be restored with their exports
		p.notifyWaiters()
		p.wakeBackground()
	}
	p.flushChanges()
	if ev.Kind == registry.Delete {
		for _, w := range p.withdrawn[ev.UID] {
			if pc := p.pending[w.service]; pc != nil {
				pc.waiters = append(pc.waiters, w.gone)
			} else {
				close(w.gone)
			}
		}
		delete(p.withdrawn, ev.UID)
	}
}

// Run responds to Envoy's requests for new names, saves the catalog, publishes names to the mesh DNS and removes
// expired services, until ctx is canceled. Call it once.
func (p *Publisher) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	wg.Go(func() { p.runBackground(ctx) })
	wg.Go(func() { p.kube.Run(ctx) })
	defer wg.Wait()
	expiry := time.NewTimer(0)
	defer expiry.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.cache.DemandReady():
			p.onDemand(p.cache.TakeDemand())
		case <-p.kickKube:
			p.mu.Lock()
			p.applyExports(nil)
			p.mu.Unlock()
		case <-expiry.C:
			expiry.Reset(p.expireServices())
		}
	}
}

// Limits on the interval between calls of expireServices. The engine does not report when a service becomes idle,
// so the interval is also capped at the retention period. A service is therefore removed within twice its retention
// period.
const (
	minExpiryInterval = 100 * time.Millisecond
	maxExpiryInterval = time.Minute
)

// expireServices removes the services that are past their retention, and returns the
// time until the next call.
func (p *Publisher) expireServices() time.Duration {
	p.releaseAddresses()
	p.mu.Lock()
	defer p.mu.Unlock()
	now := p.cfg.Now()
	next := p.engine.Expire(now)
	p.flushChanges()
	longest := min(maxExpiryInterval, p.engine.Retention())
	if next.IsZero() {
		return max(longest, minExpiryInterval)
	}
	return max(min(next.Sub(now), longest), minExpiryInterval)
}

// ReuseAddresses lets the virtual addresses of removed services be reused, from now on, as soon
// as no pod can have resolved them. oldest returns when the oldest local attachment was created;
// ok is false if there is none. Call it once the attachments are restored.
func (p *Publisher) ReuseAddresses(oldest func() (t time.Time, ok bool)) {
	p.mu.Lock()
	p.oldest = oldest
	p.mu.Unlock()
	p.releaseAddresses()
}

// releaseAddresses tells the engine which addresses may be reused. It does not hold mu while it
// calls oldest, whose owner calls the Publisher.
func (p *Publisher) releaseAddresses() {
	p.mu.Lock()
	oldest := p.oldest
	p.mu.Unlock()
	if oldest == nil {
		return
	}
	before := p.cfg.Now() // read before the call, because a pod may be added meanwhile
	if t, ok := oldest(); ok {
		before = t
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.engine.Reusable(before)
}

// notifyWaiters wakes the callers of awaitChange.
func (p *Publisher) notifyWaiters() {
	close(p.changed)
	p.changed = make(chan struct{})
}

// Missing describes what a new pod would have to wait for; it is empty if
// there is nothing.
func (p *Publisher) Missing() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.missingLocked()
}

func (p *Publisher) missingLocked() string {
	if err := p.checkReadyLocked(); err != nil {
		return err.Error()
	}
	return ""
}

// CheckReady is like Missing, but returns an error or nil.
func (p *Publisher) CheckReady() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.checkReadyLocked()
}

func (p *Publisher) checkReadyLocked() error {
	switch {
	case !p.synced:
		return errors.New("the registry is not synced yet")
	case !p.connected:
		return fmt.Errorf("no Envoy is connected to %s: %w", p.cfg.XDSSocket, model.Fix("start the node's Envoy, or check its log"))
	case len(p.cache.AcceptingNodes()) == 0 && p.cache.Metrics().Envoys > 0:
		return fmt.Errorf("only old Envoys are connected to %s: %w", p.cfg.XDSSocket, model.Fix("start the node's current Envoy, or check its log"))
	}
	return nil
}

// AwaitReady waits until the registry is synced and an Envoy is connected; the
// error names which of them is missing.
func (p *Publisher) AwaitReady(ctx context.Context) error {
	return p.awaitChange(ctx, p.missingLocked)
}

// AwaitSynced waits until the registry has delivered all its records.
func (p *Publisher) AwaitSynced(ctx context.Context) error {
	return p.awaitChange(ctx, func() string {
		if p.synced {
			return ""
		}
		return p.missingLocked()
	})
}

// AwaitProjected waits until these records are in the projection, the resulting
// resources are in the cache, and Names has the resulting names.
func (p *Publisher) AwaitProjected(ctx context.Context, uids []string) error {
	p.mu.Lock()
	p.watched++
	p.mu.Unlock()
	defer func() {
		p.mu.Lock()
		p.watched--
		p.mu.Unlock()
	}()
	return p.awaitChange(ctx, func() string {
		for _, uid := range uids {
			if !p.engine.Has(uid) {
				return "the registry has not delivered record " + uid + " yet"
			}
		}
		switch {
		case len(p.pending) > 0:
			return "the catalog is not saved yet"
		case p.dns.dirty || p.dns.publishing:
			return "the mesh DNS has not received the names yet"
		}
		return ""
	})
}

// awaitChange waits until missing returns an empty string. It calls missing with mu held.
func (p *Publisher) awaitChange(ctx context.Context, missing func() string) error {
	for {
		p.mu.Lock()
		text, changed := missing(), p.changed
		p.mu.Unlock()
		if text == "" {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("%s (%w)", text, ctx.Err())
		}
	}
}
