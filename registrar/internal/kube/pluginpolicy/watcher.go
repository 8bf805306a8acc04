// Package pluginpolicy notices the policies of Calico, Cilium and Antrea, and the admin network policies. It reads only their
// metadata, so it knows that a policy exists, but not what the policy selects. The CRDs are optional, and can be
// installed or removed at any time.
package pluginpolicy

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"

	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// The delay between two searches for CRDs doubles from minPollInterval to maxPollInterval. In a new cluster, the network plugin
// creates its CRDs while the mesh starts.
const minPollInterval, maxPollInterval = time.Second, 30 * time.Second

// Config holds the parameters of New. All fields are required.
type Config struct {
	// Discovery is the REST client of a discovery client.
	Discovery rest.Interface
	Objects   metadata.Interface
	// Sink receives a namespace's state whenever its policies may differ. It is never called concurrently, and must not block.
	Sink func(model.PluginPolicies)
	// Leaving reports whether the mesh is being uninstalled, so that lost permissions are expected.
	Leaving func() bool
	Log     *slog.Logger
}

// Watcher watches the kinds whose CRDs are installed. It is safe for concurrent use.
type Watcher struct {
	cfg Config

	mu       sync.Mutex // guards the rest, and orders the calls to the sink
	policies table
	// watched has an entry for each kind with a running watch. It holds the error if the watch is forbidden.
	watched map[kind]error
}

// New returns a Watcher. It sends no request before Run.
func New(cfg Config) *Watcher {
	return &Watcher{cfg: cfg, policies: table{}, watched: map[kind]error{}}
}

// Run watches until ctx is canceled.
func (w *Watcher) Run(ctx context.Context) {
	var running sync.WaitGroup
	defer running.Wait()
	for delay := minPollInterval; ; delay = min(2*delay, maxPollInterval) {
		found, err := findVersions(ctx, w.cfg.Discovery, w.listUnwatched())
		if err != nil { // the watch of pods reports an unavailable API server
			w.cfg.Log.Debug("cannot look for the CRDs of network policies", "error", err)
		}
		for k, version := range found {
			w.recordResult(k, nil)
			running.Go(func() { w.watchWhileServed(ctx, k, version) })
		}
		if !sleep.For(ctx, delay) {
			return
		}
	}
}

func (w *Watcher) listUnwatched() []kind {
	w.mu.Lock()
	defer w.mu.Unlock()
	return slices.DeleteFunc(listKinds(), func(k kind) bool { _, ok := w.watched[k]; return ok })
}

// watchWhileServed returns when ctx is canceled, or the CRD or its version is removed.
func (w *Watcher) watchWhileServed(ctx context.Context, k kind, version string) {
	served, cancel := context.WithCancel(ctx)
	defer cancel()
	client := w.cfg.Objects.Resource(k.WithVersion(version))
	requests := &cache.ListWatch{
		ListWithContextFunc:  func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) { return client.List(ctx, o) },
		WatchFuncWithContext: client.Watch,
	}
	observe := func(_ context.Context, err error) {
		switch {
		case apierrors.IsNotFound(err):
			cancel()
		case err == nil || apierrors.IsForbidden(err):
			w.recordResult(k, err)
		}
	}
	readName := func(o *metav1.PartialObjectMetadata) cache.ObjectName { return cache.MetaObjectToName(o) }
	store := kubewatch.Forward(readName, func(c kubewatch.Change[cache.ObjectName]) { w.applyChange(k, c) })
	kubewatch.NewReflector(k.String(), requests, &metav1.PartialObjectMetadata{}, store, observe).RunWithContext(served)
	if ctx.Err() == nil {
		w.applyChange(k, kubewatch.Change[cache.ObjectName]{Complete: true})
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	delete(w.watched, k)
}

func (w *Watcher) applyChange(k kind, c kubewatch.Change[cache.ObjectName]) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, state := range w.policies.apply(k, c) {
		w.cfg.Sink(state)
	}
}

// recordResult records whether a kind's watch is forbidden, and logs when that begins.
func (w *Watcher) recordResult(k kind, err error) {
	w.mu.Lock()
	isNew := err != nil && w.watched[k] == nil
	w.watched[k] = err
	w.mu.Unlock()
	if isNew && !w.cfg.Leaving() {
		w.cfg.Log.Warn("cannot watch network policies", "error", kubewatch.DescribeFailure(k.String(), "portolan-registrar", err))
	}
}

// ListForbidden returns the installed resources that the registrar may not watch.
func (w *Watcher) ListForbidden() (resources []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, k := range listKinds() {
		if w.watched[k] != nil {
			resources = append(resources, k.String())
		}
	}
	return resources
}
