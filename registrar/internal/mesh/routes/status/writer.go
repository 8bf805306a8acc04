// Package status writes the conditions that package routes computes into the status of HTTPRoutes and GRPCRoutes.
//
// Every replica of the controller watches the routes. Only while a route concerns the mesh do the replicas compete for a
// Lease, and only its holder watches Services and namespaces. A cluster without such routes therefore pays for neither.
package status

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"k8s.io/client-go/dynamic"
	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/portolan-mesh/portolan/registrar/internal/kube/election"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/gatewayapi"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/kick"
	routesource "github.com/portolan-mesh/portolan/registrar/internal/mesh/routes/source"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// ControllerName identifies the mesh's entries in a route's status.
const ControllerName = "aether.io/portolan"

// The names of the controller's Lease and ClusterRole.
const (
	lease       = "portolan-controller"
	clusterRole = "portolan-controller"
)

// Config holds the parameters of New. All fields are required.
type Config struct {
	REST *rest.Config
	// Namespace holds the Lease, and Name is this process's identity in it.
	Namespace, Name string
	// PollInterval is how often the Writer looks for CRDs that are missing.
	PollInterval time.Duration
	// Shares must be the same as in the registrars, or the conditions would not describe the traffic.
	Shares model.ShareMode
	Log    *slog.Logger
}

// Writer keeps the status of routes up to date. Several may run concurrently.
type Writer struct {
	cfg     Config
	client  clientgo.Interface
	dynamic dynamic.Interface
	watcher *gatewayapi.Watcher
	// kickElection is sent when the result of isNeeded may have changed.
	kickElection kick.Signal

	// mu guards the other fields, and the state of the term.
	mu      sync.Mutex
	listed  map[gatewayapi.Resource]bool
	objects routesource.Objects
	// routes holds the routes that have a parent in a mesh, or an entry of this controller.
	routes map[routeKey]route
	// term is nil unless this process holds the Lease.
	term *term
}

// New returns a Writer. It sends no request before Run.
func New(cfg Config) (*Writer, error) {
	w := &Writer{
		cfg: cfg, kickElection: kick.New(), listed: map[gatewayapi.Resource]bool{}, objects: routesource.Objects{}, routes: map[routeKey]route{},
	}
	var err error
	if w.client, err = clientgo.NewForConfig(cfg.REST); err != nil {
		return nil, fmt.Errorf("create a client for the Kubernetes API: %w", err)
	}
	if w.dynamic, err = dynamic.NewForConfig(cfg.REST); err != nil {
		return nil, fmt.Errorf("create a client for Gateway API: %w", err)
	}
	w.watcher, err = gatewayapi.New(gatewayapi.Config{REST: cfg.REST, PollInterval: cfg.PollInterval, ClusterRole: clusterRole, Log: cfg.Log})
	if err != nil {
		return nil, err
	}
	return w, nil
}

// Run writes the status until ctx is canceled. It retries every failed request, and returns an error only for an invalid
// Config. Call it once.
func (w *Writer) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		// Otherwise the empty lists for missing CRDs would count as listed, and a route could be judged before its grant arrives.
		w.watcher.AwaitCRDs(ctx)
		w.watcher.Run(ctx, true, w.applyEvent)
	})
	for w.awaitNeeded(ctx, true) {
		if err := w.runElection(ctx); err != nil {
			return err
		}
	}
	return nil
}

// runElection competes for the Lease until no route concerns the mesh, or ctx is canceled.
func (w *Writer) runElection(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	wg.Go(func() {
		w.awaitNeeded(ctx, false)
		cancel()
	})
	return election.Run(ctx, election.Config{
		Client: w.client.CoordinationV1(), Namespace: w.cfg.Namespace, Lease: lease, Name: w.cfg.Name, Log: w.cfg.Log,
	}, w.runTerm)
}

// awaitNeeded reports whether isNeeded returned want before ctx was canceled.
func (w *Writer) awaitNeeded(ctx context.Context, want bool) bool {
	for ctx.Err() == nil && w.isNeeded() != want {
		select {
		case <-ctx.Done():
		case <-w.kickElection:
		}
	}
	return ctx.Err() == nil
}

// isNeeded reports whether all routes and grants are listed, and a route concerns the mesh.
func (w *Writer) isNeeded() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return len(w.listed) == len(gatewayapi.ListResources()) && len(w.routes) > 0
}

func (w *Writer) applyEvent(e gatewayapi.Event) {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.kickElection.Send()
	b := w.objects.Apply(e, w.cfg.Log)
	if e.Complete {
		w.listed[e.Resource] = true
	}
	changed := w.updateRoutes(e)
	if w.term != nil {
		w.term.set.Apply(b)
		w.term.enqueue(changed...)
	}
}

// updateRoutes applies an event to w.routes, and returns the keys that it has set. The caller holds mu.
func (w *Writer) updateRoutes(e gatewayapi.Event) (changed []routeKey) {
	if e.Resource == gatewayapi.ReferenceGrants {
		return nil
	}
	if e.Complete {
		maps.DeleteFunc(w.routes, func(key routeKey, _ route) bool { return key.resource == e.Resource })
	}
	for _, u := range e.Objects {
		key, r := routeKey{e.Resource, u.GetNamespace(), u.GetName()}, readRoute(u)
		if !e.Deleted && (w.objects.Has(key.resource, key.namespace, key.name) || r.hasOwnEntry()) {
			w.routes[key], changed = r, append(changed, key)
		} else {
			delete(w.routes, key)
		}
	}
	return changed
}
