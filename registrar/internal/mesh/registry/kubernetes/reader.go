package kubernetes

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
)

// runReader lists and watches the objects until ctx is canceled.
func (b *Backend) runReader(ctx context.Context) {
	requests := &cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, o metav1.ListOptions) (runtime.Object, error) {
			return b.client.list(ctx, metav1.NamespaceAll, o)
		},
		WatchFuncWithContext: b.client.watch,
	}
	kubewatch.NewReflector(v1alpha1.Resource, requests, &v1alpha1.ServiceEndpoint{}, store{b}, b.recordReadResult).RunWithContext(ctx)
}

// recordReadResult records whether the API server responds to the reader.
func (b *Backend) recordReadResult(ctx context.Context, err error) {
	if ctx.Err() != nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	was, asked := b.link.err, b.link.asked
	b.link.err, b.link.asked = withHint(err), true
	switch {
	case err == nil && was != nil:
		b.log.Info("the Kubernetes API is available again", "server", b.host, "after", time.Since(b.link.since).Round(time.Millisecond).String())
		b.link.since = time.Time{}
		b.retryAll()
	case err != nil && (was == nil || !asked):
		b.link.since = time.Now()
		if b.checkLeaving() {
			return
		}
		b.log.Error("the Kubernetes API is unavailable; serving the last known endpoints", "server", b.host, "error", b.link.err)
	case err != nil && apierrors.ReasonForError(was) != apierrors.ReasonForError(err) && !b.checkLeaving():
		b.log.Error("the Kubernetes API is still unavailable", "server", b.host, "error", b.link.err)
	}
}

// retryAll immediately writes all objects that are waiting for a retry.
func (b *Backend) retryAll() {
	for key, o := range b.own {
		if !o.refused && b.needsSync(o) {
			b.queue.Forget(key)
			b.queue.Add(key)
		}
	}
}

// store receives what the reflector reads. It keeps no objects.
type store struct{ b *Backend }

var (
	_ cache.TransformingStore      = store{}
	_ cache.ResourceVersionUpdater = store{}
)

// Add implements cache.ReflectorStore.
func (s store) Add(object any) error {
	return s.dispatchObject(object, s.b.handleUpsert)
}

// Update implements cache.ReflectorStore.
func (s store) Update(object any) error {
	return s.dispatchObject(object, s.b.handleUpsert)
}

// Delete implements cache.ReflectorStore.
func (s store) Delete(object any) error {
	return s.dispatchObject(object, s.b.handleDelete)
}

// Resync implements cache.ReflectorStore; there is nothing to do.
func (store) Resync() error { return nil }

// Replace implements cache.ReflectorStore. The list is complete as of version.
func (s store) Replace(list []any, version string) error {
	objects := make([]*v1alpha1.ServiceEndpoint, 0, len(list))
	for _, one := range list {
		object, ok := one.(*v1alpha1.ServiceEndpoint)
		if !ok {
			return fmt.Errorf("a list of ServiceEndpoints contains a %T", one)
		}
		objects = append(objects, object)
	}
	s.b.mu.Lock()
	defer s.b.mu.Unlock()
	s.b.handleList(objects, version)
	return nil
}

// Transformer implements cache.TransformingStore. It drops unused fields while
// a list arrives. Labels are used only in objects of this node.
func (s store) Transformer() cache.TransformFunc {
	return func(one any) (any, error) {
		if object, ok := one.(*v1alpha1.ServiceEndpoint); ok {
			object.ManagedFields, object.Annotations, object.OwnerReferences = nil, nil, nil
			if object.Spec.NodeName != s.b.node {
				object.Labels = nil
			}
		}
		return one, nil
	}
}

// UpdateResourceVersion implements cache.ResourceVersionUpdater.
func (s store) UpdateResourceVersion(version string) {
	s.b.mu.Lock()
	defer s.b.mu.Unlock()
	s.b.link.version = version
}

func (store) dispatchObject(one any, take func(types.NamespacedName, *v1alpha1.ServiceEndpoint)) error {
	object, ok := one.(*v1alpha1.ServiceEndpoint)
	if !ok {
		return fmt.Errorf("a watch of ServiceEndpoints delivered a %T", one)
	}
	take(types.NamespacedName{Namespace: object.Namespace, Name: object.Name}, object)
	return nil
}

// handleUpsert handles a new or changed object.
func (b *Backend) handleUpsert(key types.NamespacedName, object *v1alpha1.ServiceEndpoint) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.handleUpsertLocked(key, object)
}

func (b *Backend) handleUpsertLocked(key types.NamespacedName, object *v1alpha1.ServiceEndpoint) {
	if _, own := b.own[key]; own || object.Spec.NodeName == b.node {
		b.handleOwnUpsert(key, object)
	} else {
		b.handleForeignUpsert(key, object)
	}
}

// handleDelete handles the deletion of an object. The object carries the deletion's resourceVersion.
func (b *Backend) handleDelete(key types.NamespacedName, object *v1alpha1.ServiceEndpoint) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.handleForeignDelete(key)
	b.handleOwnDelete(key, object.ResourceVersion)
}

// handleList handles a complete list.
func (b *Backend) handleList(objects []*v1alpha1.ServiceEndpoint, version string) {
	if isOlderVersion(version, b.link.version) {
		// The API server has lost changes, for example because a backup was restored.
		// The stored state of this node's objects is no longer valid.
		b.log.Warn("the Kubernetes API returned to an older state", "from", b.link.version, "to", version)
		for _, o := range b.own {
			o.have = nil
		}
	}
	b.link.version = version
	b.metrics.relists.Inc()
	// If two objects have the same UID, every node uses the older object.
	slices.SortFunc(objects, func(x, y *v1alpha1.ServiceEndpoint) int {
		return cmp.Or(x.CreationTimestamp.Compare(y.CreationTimestamp.Time), cmp.Compare(x.Namespace, y.Namespace), cmp.Compare(x.Name, y.Name))
	})
	listed := make(map[types.NamespacedName]struct{}, len(objects))
	for _, object := range objects {
		listed[types.NamespacedName{Namespace: object.Namespace, Name: object.Name}] = struct{}{}
	}
	for key := range b.foreign.claims {
		if _, ok := listed[key]; !ok {
			b.handleForeignDelete(key)
		}
	}
	for key := range b.foreign.unusable { // objects without a claim
		if _, ok := listed[key]; !ok {
			delete(b.foreign.unusable, key)
		}
	}
	for key := range b.own {
		if _, ok := listed[key]; !ok {
			b.handleOwnDelete(key, version)
		}
	}
	for _, object := range objects {
		b.handleUpsertLocked(types.NamespacedName{Namespace: object.Namespace, Name: object.Name}, object)
	}
	b.withdrawUnlisted()
	b.markListed()
}

// withdrawUnlisted withdraws records of the snapshot that have no object.
func (b *Backend) withdrawUnlisted() {
	for _, ep := range b.local.Snapshot() {
		_, held := b.foreign.owners[ep.UID]
		_, own := b.keys[ep.UID]
		_, attached := b.attached[ep.UID]
		if held || own || attached || ep.Node == b.node && b.attached == nil {
			continue // Retain handles this node's records
		}
		_ = b.local.Withdraw(context.Background(), ep.UID, ep.Generation) // cannot fail: mu is held, so no newer record can be published
	}
}

// markListed starts the watches, writes waiting objects, and marks the first complete
// list as a snapshot.
func (b *Backend) markListed() {
	first := !b.link.listed
	b.link.listed = true
	b.serveNow()
	b.retryAll()
	if first && !b.link.saved {
		b.running.Go(b.saveList)
	}
}

// saveList marks the first complete list as a snapshot, but only once all of it is on disk. Otherwise, with a full
// disk, the next start would serve a partial list. It retries until it succeeds or the backend is closed.
func (b *Backend) saveList() {
	for logged := false; ; logged = true {
		err := b.local.Flush()
		if err == nil {
			err = b.snapshot.markComplete()
		}
		if err == nil {
			return
		}
		if !logged {
			b.log.Error("cannot save the endpoint list; a restart without the Kubernetes API would serve no endpoints", "error", err)
		}
		select {
		case <-b.closed:
			return
		case <-time.After(maxRetryDelay):
		}
	}
}
