package status

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/util/workqueue"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/portolan-mesh/portolan/registrar/internal/mesh/services"
	servicesource "github.com/portolan-mesh/portolan/registrar/internal/mesh/services/source"
)

const (
	// workers limits the concurrent writes.
	workers      = 4
	writeTimeout = 10 * time.Second
	// maxRetryDelay is short, because Flagger stalls until the status is written.
	maxRetryDelay = 30 * time.Second
)

// term is the state of the Lease's holder. Writer.mu guards all fields but queue.
type term struct {
	*compiler
	queue workqueue.TypedRateLimitingInterface[routeKey]
	// failing is set from a failed write until the next successful write, so that an outage is logged once.
	failing bool
}

// enqueue schedules a compilation, and a check of these routes. The zero key names no route. It only wakes a worker, so that
// a burst of changes is compiled once.
func (t *term) enqueue(keys ...routeKey) {
	t.queue.Add(routeKey{})
	for _, key := range keys {
		t.queue.Add(key)
	}
}

// runTerm writes the status until ctx is canceled, which happens when the Lease is lost.
func (w *Writer) runTerm(ctx context.Context) error {
	limiter := workqueue.NewTypedWithMaxWaitRateLimiter(workqueue.DefaultTypedControllerRateLimiter[routeKey](), maxRetryDelay)
	t := &term{compiler: newCompiler(w.cfg.Shares), queue: workqueue.NewTypedRateLimitingQueue(limiter)}
	w.setTerm(t)
	defer w.setTerm(nil)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer t.queue.ShutDown()
	namespaces := w.newNamespaceInformer(t)
	wg.Go(func() { namespaces.RunWithContext(ctx) })
	wg.Go(func() { w.watchServices(ctx, t) })
	hasServices := func() bool {
		w.mu.Lock()
		defer w.mu.Unlock()
		return t.hasServices
	}
	if cache.WaitForCacheSync(ctx.Done(), namespaces.HasSynced, hasServices) {
		for range workers {
			wg.Go(func() { w.runWorker(ctx, t) })
		}
	}
	<-ctx.Done()
	return nil
}

func (w *Writer) setTerm(t *term) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.term = t; t != nil {
		t.set.Apply(w.objects.ListAll())
		t.enqueue(slices.Collect(maps.Keys(w.routes))...)
	}
}

func (w *Writer) watchServices(ctx context.Context, t *term) {
	source := servicesource.New(servicesource.Config{Client: w.client, OmitSlices: true, ClusterRole: clusterRole, Log: w.cfg.Log})
	source.Run(ctx, func(b services.Batch) {
		w.mu.Lock()
		defer w.mu.Unlock()
		t.applyServices(b)
		t.enqueue()
	})
}

func (w *Writer) newNamespaceInformer(t *term) cache.Controller {
	return servicesource.NewNamespaceInformer(w.client, func(name string, labeled bool, httpPorts string) {
		w.mu.Lock()
		defer w.mu.Unlock()
		t.setNamespace(name, labeled, httpPorts)
		t.enqueue()
	})
}

func (w *Writer) runWorker(ctx context.Context, t *term) {
	for ctx.Err() == nil {
		key, closed := t.queue.Get()
		if closed {
			return
		}
		if err := w.reconcile(ctx, t, key); err != nil {
			t.queue.AddRateLimited(key)
		} else {
			t.queue.Forget(key)
		}
		t.queue.Done(key)
	}
}

// reconcile writes a route's status if it is out of date.
func (w *Writer) reconcile(ctx context.Context, t *term, key routeKey) error {
	w.mu.Lock()
	// The route and its conditions are read under one lock, so they belong to the same generation.
	for _, affected := range t.compile() {
		t.queue.Add(affected)
	}
	r, statuses := w.routes[key], t.listStatuses(key)
	w.mu.Unlock()
	entries, changed, omitted := r.mergeEntries(statuses)
	if omitted > 0 {
		w.cfg.Log.Warn("status of a route has no room for all parents", "route", key.String(), "limit", maxEntries, "omitted", omitted,
			"hint", "routing is not affected; remove stale entries from status.parents, or split the route")
	}
	if !changed {
		return nil
	}
	err := w.patchStatus(ctx, key, r.resourceVersion, entries)
	if ctx.Err() == nil && !apierrors.IsConflict(err) {
		w.recordResult(t, key, err)
	}
	return err
}

// patchStatus replaces all entries. The resource version protects the entries that others have written in the meantime.
func (w *Writer) patchStatus(ctx context.Context, key routeKey, resourceVersion string, entries []any) error {
	patch, err := json.Marshal(map[string]any{
		"metadata": map[string]any{"resourceVersion": resourceVersion}, "status": map[string]any{"parents": entries},
	})
	if err != nil {
		return fmt.Errorf("encode the status: %w", err)
	}
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()
	resource := schema.GroupVersionResource{Group: gatewayv1.GroupName, Version: gatewayv1.GroupVersion.Version, Resource: string(key.resource)}
	client := w.dynamic.Resource(resource).Namespace(key.namespace)
	_, err = client.Patch(ctx, key.name, types.MergePatchType, patch, metav1.PatchOptions{FieldManager: "portolan-controller"}, "status")
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case apierrors.IsForbidden(err):
		return fmt.Errorf("%w: apply the ClusterRole %s of this version", err, clusterRole)
	}
	return err
}

// recordResult logs when writes start or stop failing.
func (w *Writer) recordResult(t *term, key routeKey, err error) {
	w.mu.Lock()
	wasFailing := t.failing
	t.failing = err != nil
	w.mu.Unlock()
	switch {
	case err != nil && !wasFailing:
		w.cfg.Log.Error("cannot write the status of a route; retrying", "route", key.String(), "error", err)
	case err == nil && wasFailing:
		w.cfg.Log.Info("writing the status of routes works again")
	}
}
