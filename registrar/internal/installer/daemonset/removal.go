// Package daemonset deletes the mesh's DaemonSets, and determines whether the registrar's DaemonSet was permanently
// deleted. An installer needs to know this when it exits.
package daemonset

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/registrar/internal/installer"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
)

// Config identifies the DaemonSet.
type Config struct {
	// Client may get, list and watch the DaemonSet and its namespace.
	Client kubernetes.Interface
	// Namespace and Name identify the DaemonSet.
	Namespace, Name string
	// Log receives the errors of the watches, at debug level.
	Log *slog.Logger
}

// Removal implements installer.Removal for one DaemonSet. Its methods are safe for
// concurrent use.
type Removal struct {
	cfg Config
	// set and namespace record whether the DaemonSet and its namespace were last seen deleted or terminating.
	set, namespace atomic.Bool
	// created is nil until Run has seen the DaemonSet.
	created atomic.Pointer[time.Time]
}

var _ installer.Removal = (*Removal)(nil)

// New returns a Removal; Run watches.
func New(cfg Config) *Removal { return &Removal{cfg: cfg} }

// Run watches until ctx is canceled. Deleting the mesh deletes the registrar's account and its permissions
// before the DaemonSet. By the time the registrar exits, the API server refuses its requests, but an open
// watch still receives the deletion.
func (r *Removal) Run(ctx context.Context) {
	var g sync.WaitGroup
	for _, w := range []struct {
		from                      cache.Getter
		resource, namespace, name string
		of                        runtime.Object
		gone                      *atomic.Bool
	}{
		{r.cfg.Client.AppsV1().RESTClient(), "daemonsets", r.cfg.Namespace, r.cfg.Name, &appsv1.DaemonSet{}, &r.set},
		{r.cfg.Client.CoreV1().RESTClient(), "namespaces", metav1.NamespaceAll, r.cfg.Namespace, &corev1.Namespace{}, &r.namespace},
	} {
		note := func(obj any) {
			if o, ok := obj.(metav1.Object); ok {
				w.gone.Store(o.GetDeletionTimestamp() != nil)
			}
			if set, ok := obj.(*appsv1.DaemonSet); ok {
				r.created.Store(new(set.CreationTimestamp.Time))
			}
		}
		logFailure := func(_ context.Context, err error) {
			if err != nil {
				r.cfg.Log.Debug("watch failed; retrying", "what", w.resource, "name", w.name, "error", err)
			}
		}
		requests := cache.NewListWatchFromClient(w.from, w.resource, w.namespace, fields.OneTermEqualSelector("metadata.name", w.name))
		informer := cache.NewSharedInformer(watch.WithRetry(requests, logFailure), w.of, 0)
		// Neither fails before the informer runs.
		_ = informer.SetWatchErrorHandlerWithContext(func(ctx context.Context, _ *cache.Reflector, err error) { logFailure(ctx, err) })
		_, _ = informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
			AddFunc:    note,
			UpdateFunc: func(_, obj any) { note(obj) },
			DeleteFunc: func(any) { w.gone.Store(true) },
		})
		g.Go(func() { informer.RunWithContext(ctx) })
	}
	g.Wait()
}

// CreatedAt returns when the DaemonSet was created. ok is false until Run has seen it.
func (r *Removal) CreatedAt() (at time.Time, ok bool) {
	if created := r.created.Load(); created != nil {
		return *created, true
	}
	return time.Time{}, false
}

// Seen reports whether Run last saw the DaemonSet or its namespace deleted or terminating. It sends no
// request.
func (r *Removal) Seen() bool { return r.set.Load() || r.namespace.Load() }

// Removed reports whether the DaemonSet is being deleted or does not exist. It trusts only the API server's
// own response or, if the request fails, what Run has seen. Without either it returns an error, because the
// node may be shutting down, the token may have expired, the request may have timed out, or a proxy may have
// returned 404.
func (r *Removal) Removed(ctx context.Context) (bool, error) {
	ds, err := r.cfg.Client.AppsV1().DaemonSets(r.cfg.Namespace).Get(ctx, r.cfg.Name, metav1.GetOptions{})
	switch {
	case err == nil:
		// The deletion of the namespace includes the DaemonSet.
		return ds.DeletionTimestamp != nil || r.namespace.Load(), nil
	case apierrors.IsNotFound(err) && !apierrors.HasStatusCause(err, metav1.CauseTypeUnexpectedServerResponse),
		r.Seen():
		return true, nil
	}
	return false, fmt.Errorf("get DaemonSet %s/%s: %w", r.cfg.Namespace, r.cfg.Name, err)
}
