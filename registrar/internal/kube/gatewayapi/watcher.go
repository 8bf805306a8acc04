// Package gatewayapi watches the HTTPRoutes, GRPCRoutes and ReferenceGrants of all namespaces. Their CRDs are optional, and
// can be installed or removed at any time.
package gatewayapi

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// Resource is the plural name of a watched kind.
type Resource string

// The watched resources.
const (
	HTTPRoutes      Resource = "httproutes"
	GRPCRoutes      Resource = "grpcroutes"
	ReferenceGrants Resource = "referencegrants"
)

// ListResources returns all watched resources.
func ListResources() []Resource { return []Resource{HTTPRoutes, GRPCRoutes, ReferenceGrants} }

// ListVersions returns the versions to try. They have the same fields.
func (r Resource) ListVersions() []string {
	if r == ReferenceGrants {
		return []string{"v1", "v1beta1"} // v1 was added in Gateway API 1.5
	}
	return []string{"v1"}
}

// Event is a change of one resource's objects.
type Event struct {
	Resource Resource
	// Objects have no annotations. A route without a parent in a mesh has no rules either.
	Objects []*unstructured.Unstructured
	// Deleted is set if Objects were deleted. Complete is set if they are all objects, and replace the earlier ones. A
	// resource without a CRD has no objects.
	Deleted, Complete bool
}

// DefaultPollInterval is how often a Watcher looks for CRDs that are missing.
const DefaultPollInterval = 30 * time.Second

// firstPollDelay doubles up to the poll interval. The group appears with the first CRD of an installation, and the others
// follow within seconds. Until the CRD of ReferenceGrant is found, a route that needs a grant would fail its requests.
const firstPollDelay = time.Second

// probeTimeout limits the requests that look for a CRD, so that an API server that does not respond counts as failing.
const probeTimeout = 4 * time.Second

// Config holds the parameters of New.
type Config struct {
	REST         *rest.Config
	PollInterval time.Duration
	// ClusterRole is named in the error if a request is forbidden.
	ClusterRole string
	// Leaving reports whether the mesh is being uninstalled, so that lost permissions are expected. It may be nil.
	Leaving func() bool
	Log     *slog.Logger
}

// Watcher watches the resources whose CRDs are installed.
type Watcher struct {
	cfg       Config
	client    dynamic.Interface
	discovery rest.Interface

	mu sync.Mutex
	// failures holds the error of each resource whose last request failed.
	failures map[Resource]error
}

// New returns a Watcher. It sends no request before Run.
func New(cfg Config) (*Watcher, error) {
	client, err := rest.UnversionedRESTClientFor(dynamic.ConfigFor(cfg.REST))
	if err != nil {
		return nil, fmt.Errorf("create a client for Gateway API: %w", err)
	}
	return &Watcher{cfg: cfg, client: dynamic.New(client), discovery: client, failures: map[Resource]error{}}, nil
}

// Run passes a complete list of each resource to sink, and then every change, until ctx is canceled. It may call sink from
// several goroutines concurrently. known says that objects were seen before, so that the CRDs are likely to exist.
func (w *Watcher) Run(ctx context.Context, known bool, sink func(Event)) {
	if !known { // discovery can lag while an API server starts, so it must not delete known objects
		w.awaitGroup(ctx, sink)
	}
	var wg sync.WaitGroup
	for _, r := range ListResources() {
		wg.Go(func() { w.runResource(ctx, r, sink) })
	}
	wg.Wait()
}

// AwaitCRDs returns when any CRD of Gateway API is installed, or ctx is canceled.
func (w *Watcher) AwaitCRDs(ctx context.Context) { w.awaitGroup(ctx, func(Event) {}) }

// awaitGroup passes empty lists to sink while the API group is missing, as it is in most clusters. One request shows that,
// and needs no permission.
func (w *Watcher) awaitGroup(ctx context.Context, sink func(Event)) {
	for found := false; !found && ctx.Err() == nil; {
		err := w.discoverGroup(ctx)
		found = err == nil
		for _, r := range ListResources() {
			w.recordResult(ctx, r, err)
			if apierrors.IsNotFound(err) {
				sink(Event{Resource: r, Complete: true})
			}
		}
		w.waitAfter(ctx, err, w.cfg.PollInterval)
	}
}

func (w *Watcher) discoverGroup(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	return w.discovery.Get().AbsPath("/apis", gatewayv1.GroupName).Do(ctx).Error()
}

// waitAfter waits until a request that looked for a CRD should be repeated. It returns immediately if err is nil.
func (w *Watcher) waitAfter(ctx context.Context, err error, pollDelay time.Duration) {
	delay := min(kubewatch.MaxRetryDelay, w.cfg.PollInterval)
	switch {
	case err == nil:
		return
	case apierrors.IsNotFound(err):
		delay = pollDelay
	}
	sleep.For(ctx, delay)
}

func (w *Watcher) runResource(ctx context.Context, r Resource, sink func(Event)) {
	for delay := min(firstPollDelay, w.cfg.PollInterval); ctx.Err() == nil; delay = min(2*delay, w.cfg.PollInterval) {
		client, err := w.findVersion(ctx, r)
		w.recordResult(ctx, r, err)
		switch {
		case err == nil:
			w.watchWhileServed(ctx, r, client, sink)
		case apierrors.IsNotFound(err):
			sink(Event{Resource: r, Complete: true})
		}
		w.waitAfter(ctx, err, delay)
	}
}

// findVersion returns a client for the first version that the API server serves.
func (w *Watcher) findVersion(ctx context.Context, r Resource) (client dynamic.ResourceInterface, err error) {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	for _, version := range r.ListVersions() {
		client = w.client.Resource(schema.GroupVersionResource{Group: gatewayv1.GroupName, Version: version, Resource: string(r)})
		if _, err = client.List(ctx, metav1.ListOptions{Limit: 1}); !apierrors.IsNotFound(err) {
			break
		}
	}
	return client, err
}

// watchWhileServed returns when ctx is canceled, or the CRD or its version is removed.
func (w *Watcher) watchWhileServed(ctx context.Context, r Resource, client dynamic.ResourceInterface, sink func(Event)) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	requests := &cache.ListWatch{
		ListWithContextFunc:  func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) { return client.List(ctx, o) },
		WatchFuncWithContext: client.Watch,
	}
	observe := func(ctx context.Context, err error) {
		if w.recordResult(ctx, r, err); apierrors.IsNotFound(err) {
			cancel()
		}
	}
	store := kubewatch.Forward(trim, func(c kubewatch.Change[*unstructured.Unstructured]) {
		sink(Event{Resource: r, Objects: c.Objects, Deleted: c.Deleted, Complete: c.Complete})
	})
	kubewatch.NewReflector(string(r), requests, &unstructured.Unstructured{}, store, observe).RunWithContext(ctx)
}

// Health returns why a watch is failing, or nil. A missing CRD is not a failure.
func (w *Watcher) Health() error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.findFailure()
}

func (w *Watcher) findFailure() error {
	for _, r := range ListResources() {
		if err := w.failures[r]; err != nil {
			return err
		}
	}
	return nil
}

// recordResult records the result of a request, and logs when the first watch starts or the last watch stops failing.
func (w *Watcher) recordResult(ctx context.Context, r Resource, err error) {
	if ctx.Err() != nil {
		return
	}
	if apierrors.IsNotFound(err) {
		err = nil
	}
	w.mu.Lock()
	before := w.findFailure()
	w.failures[r] = kubewatch.DescribeFailure(string(r), w.cfg.ClusterRole, err)
	now := w.findFailure()
	w.mu.Unlock()
	// A missing permission needs an administrator, so an earlier failure must not hide it.
	isNew := now != nil && before == nil || apierrors.IsForbidden(now) && !apierrors.IsForbidden(before)
	switch {
	case now == nil && before != nil:
		w.cfg.Log.Info("watch of routes works again")
	case isNew && (w.cfg.Leaving == nil || !w.cfg.Leaving()):
		w.cfg.Log.Warn("watch of routes failed; using the last known routes", "error", now)
	}
}
