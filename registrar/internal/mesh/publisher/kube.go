package publisher

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/cache"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/publisher/kick"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// KubeConfig configures calls to Kubernetes Services and pod addresses.
type KubeConfig struct {
	// Node is this node's name.
	Node string
	// Source and Store are nil without Kubernetes. The mesh then carries only calls to pod addresses.
	Source KubeSource
	Store  KubeStore
	// ListTimeout is how long startup waits for a failing API server before it uses the stored snapshot.
	ListTimeout time.Duration
	// Destinations is not used until a local pod has the listeners for Services.
	Destinations Destinations
}

// KubeSource watches Services and EndpointSlices.
type KubeSource interface {
	// Run passes complete lists and then every change to sink, until ctx is canceled.
	Run(ctx context.Context, sink func(services.Batch))
	// Health returns why the watch is failing, or nil.
	Health() error
}

// kubeServices publishes Kubernetes Services and pod addresses to Envoy and to the kernel. It has its own lock.
// Publisher.mu may be held when it is called, but not the reverse.
type kubeServices struct {
	cfg   KubeConfig
	log   *slog.Logger
	cache *cache.Cache
	// kickWatch, kickMap and kickSave wake the background goroutines.
	kickWatch, kickMap, kickSave kick.Signal

	// mu guards everything below.
	mu       sync.Mutex
	engine   *services.Engine
	clusters kubeClusters
	// pods are the local pods with the listeners for Services.
	pods map[model.AttachmentKey]struct{}
	// labeled are the sorted labeled namespaces, from the snapshot until labeledKnown is set.
	labeled      []string
	labeledKnown bool
	// recordsSynced is set once the registry has delivered all its records.
	recordsSynced bool
	// pacing is set while updatePaced only collects changes.
	pacing       bool
	watch        kubeWatch
	snapshot     kubeSnapshot
	destinations destinationState
}

// newKubeServices loads the snapshot. That must precede the first record; see services.Engine.SetRecord.
func newKubeServices(cfg Config) (*kubeServices, error) {
	k := &kubeServices{
		cfg: cfg.Kube, log: cfg.Log, cache: cfg.Cache,
		kickWatch: kick.New(), kickMap: kick.New(), kickSave: kick.New(),
		engine:       services.New(cfg.Kube.Node, cfg.Self.Zone),
		pods:         map[model.AttachmentKey]struct{}{},
		destinations: destinationState{changed: make(chan struct{})},
	}
	k.clusters = kubeClusters{engine: k.engine, cache: cfg.Cache, log: cfg.Log, trustDomain: cfg.TrustDomain, cached: map[cache.Key]struct{}{}}
	if err := k.loadSnapshot(); err != nil {
		return nil, fmt.Errorf("load the stored Kubernetes Services: %w", err)
	}
	return k, nil
}

// run does the work that may block, until ctx is canceled.
func (k *kubeServices) run(ctx context.Context) {
	var wg sync.WaitGroup
	if k.cfg.Store != nil {
		wg.Go(func() { k.fallBackToSnapshot(ctx) })
		wg.Go(func() { k.runSaves(ctx) })
	}
	wg.Go(func() { k.kickMap.Run(ctx, func() { k.writeDestinations(ctx) }) })
	k.runWatch(ctx)
	wg.Wait()
}

// update calls change with mu held, and publishes the result.
func (k *kubeServices) update(change func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	change()
	k.publishChanges()
}

// Publishing a Service takes time in proportion to its endpoints, so publishing a change of each of its pods would take
// quadratic time. After pacedEndpoints or more endpoints, further changes are collected for pacingInterval.
const (
	pacedEndpoints = 500
	pacingInterval = 100 * time.Millisecond
)

// updatePaced is like update for the frequent changes of records and slices, which may be published later.
func (k *kubeServices) updatePaced(change func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	mayWait := k.pacing && k.isComplete()
	change()
	if !mayWait {
		k.publishChanges()
	}
}

// publishChanges passes the engine's changes to Envoy and to the background goroutines. The caller holds mu.
func (k *kubeServices) publishChanges() {
	if !k.recordsSynced {
		return // the engine collects the changes
	}
	changes, complete := k.engine.TakeChanges(), k.isComplete()
	if changes.Endpoints >= pacedEndpoints && !k.pacing {
		k.pacing = true
		time.AfterFunc(pacingInterval, func() { k.update(func() { k.pacing = false }) })
	}
	k.clusters.publish(changes.Ports, complete || k.isIdle())
	if k.destinations.add(changes.Destinations, complete) {
		k.kickMap.Send()
	}
	if k.snapshot.exists || k.watch.isListed() {
		k.kickSave.Send()
	}
	if k.canStop() {
		k.kickWatch.Send()
	}
}

// isComplete reports whether the engine has all of its inputs. Until then, Envoy and the kernel keep what an
// earlier registrar gave them.
func (k *kubeServices) isComplete() bool { return k.findMissingInput() == "" }

func (k *kubeServices) findMissingInput() string {
	switch {
	case !k.recordsSynced:
		return "the registry is not synced yet"
	case k.cfg.Source == nil, k.snapshot.exists && k.snapshot.due:
		return ""
	case !k.watch.isListed():
		return "the Kubernetes API has not listed the Services and EndpointSlices yet"
	case !k.labeledKnown:
		return "the Kubernetes API has not listed the namespaces yet"
	}
	return ""
}

// isNeeded reports whether a namespace or a local pod uses the mesh for Services.
func (k *kubeServices) isNeeded() bool { return len(k.labeled)+len(k.pods) > 0 }

// isIdle reports whether it is certain that nothing uses the mesh for Services. The cache is held until the local
// pods are restored.
func (k *kubeServices) isIdle() bool {
	return !k.isNeeded() && (k.labeledKnown || k.cfg.Source == nil) && !k.cache.Held()
}

func (k *kubeServices) onRegistry(ev registry.Event) {
	k.updatePaced(func() {
		switch ev.Kind {
		case registry.Upsert:
			k.engine.SetRecord(ev.Endpoint)
		case registry.Delete:
			k.engine.DeleteRecord(ev.UID)
		case registry.Complete:
			k.recordsSynced = true
		}
	})
}

// setPod records whether a local pod has the listeners for Services.
func (k *kubeServices) setPod(key model.AttachmentKey, hasListeners bool) {
	k.update(func() {
		if !hasListeners {
			delete(k.pods, key)
			return
		}
		k.pods[key] = struct{}{}
		k.destinations.used = true
		k.kickWatch.Send()
		k.kickMap.Send()
	})
}

// checkHealth returns the current failures of the watch and the destination map. The caller holds mu.
func (k *kubeServices) checkHealth() error {
	if k.cfg.Source == nil {
		return k.destinations.err
	}
	return errors.Join(k.cfg.Source.Health(), k.destinations.err)
}

// SetServiceNamespaces sets the complete list of namespaces that are labeled aether.io/services=true.
func (p *Publisher) SetServiceNamespaces(labeled []string) {
	k := p.kube
	k.update(func() {
		k.labeled, k.labeledKnown = slices.Sorted(slices.Values(labeled)), true
		k.engine.SetLabeled(labeled)
		k.kickWatch.Send()
	})
}

// AwaitServices waits until the kernel's destination map is complete. Call it after AddPod. The error says what is
// missing.
func (p *Publisher) AwaitServices(ctx context.Context) error {
	k := p.kube
	for {
		k.mu.Lock()
		complete, changed := k.destinations.complete, k.destinations.changed
		k.mu.Unlock()
		if complete {
			return nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("%s (%w)", k.describeWait(), ctx.Err())
		}
	}
}

func (k *kubeServices) describeWait() string {
	k.mu.Lock()
	defer k.mu.Unlock()
	text := cmp.Or(k.findMissingInput(), "the destination map is not written yet")
	if err := k.checkHealth(); err != nil {
		text += ": " + formatOneLine(err)
	}
	return text
}

func formatOneLine(err error) string { return strings.ReplaceAll(err.Error(), "\n", "; ") }
