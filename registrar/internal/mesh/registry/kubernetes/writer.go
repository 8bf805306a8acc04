package kubernetes

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
)

// The labels of portolan_registry_api_writes_total.
const (
	verbApply     = "apply"
	verbDelete    = "delete"
	resultOK      = "ok"
	resultFailed  = "failed"
	resultRefused = "refused"
)

// runWriter reconciles objects with their desired state, one at a time, until the queue is shut down. The queue hands
// an object to only one writer at a time, so its writes are ordered. Changes made in the meantime are written next,
// as the latest state.
func (b *Backend) runWriter(ctx context.Context) {
	for {
		key, closed := b.queue.Get()
		if closed {
			return
		}
		b.writeObject(ctx, key)
		b.queue.Done(key)
	}
}

func (b *Backend) writeObject(ctx context.Context, key types.NamespacedName) {
	b.mu.Lock()
	o := b.own[key]
	switch {
	case ctx.Err() != nil, o == nil, o.refused && o.retry.IsZero():
		b.mu.Unlock()
	case o.refused && time.Now().Before(o.retry):
		b.queue.AddAfter(key, time.Until(o.retry)) // the queue keeps the earliest time
		b.mu.Unlock()
	case o.want != nil:
		object, differs := b.targetObject(o)
		generation, have := o.want.Generation, o.have
		switch {
		case !differs:
			object, differs = b.relabelTarget(key, o)
		case object.Spec.Generation > maxGeneration:
			differs, o.refused = false, true
			b.log.Error("cannot update a ServiceEndpoint that has the maximum generation", "object", key.String(), "hint", "recreate its pod")
		}
		if differs {
			o.writing = &object.Spec
		}
		b.mu.Unlock()
		if differs {
			result, err := b.applyObject(ctx, object, have)
			b.handleApplyResult(ctx, key, generation, result, err)
			return
		}
	case o.gone && o.have != nil:
		uid := o.have.UID
		b.mu.Unlock()
		b.handleDeleteResult(ctx, key, uid, b.client.delete(ctx, key, uid))
		return
	case o.gone && o.deleted == "":
		// There is no object. If a write that seemed to fail did succeed, the watch
		// reports the object, and it is treated as an orphan.
		b.forgetObject(key)
		b.mu.Unlock()
	default:
		b.mu.Unlock()
	}
	b.queue.Forget(key)
}

// applyObject writes an object. A static pod's object is owned by this node. If the API server does not know the
// registrar's node, the object has no owner, and the policy refuses it with the reason.
func (b *Backend) applyObject(ctx context.Context, object, have *v1alpha1.ServiceEndpoint) (*v1alpha1.ServiceEndpoint, error) {
	if len(object.OwnerReferences) == 0 && object.Spec.PodUID != "" {
		uid, err := b.client.nodeUID(ctx)
		if err != nil {
			return nil, err
		}
		if uid != "" {
			object.OwnerReferences = []metav1.OwnerReference{{APIVersion: "v1", Kind: "Node", Name: b.node, UID: uid}}
		}
	}
	result, err := b.updateOrCreate(ctx, object, have)
	if apierrors.IsForbidden(err) {
		b.client.forgetNode() // the node may have been registered again under the same name
	}
	return result, err
}

// updateOrCreate writes an object, whose last known state is have, or nil if it is not known to exist.
func (b *Backend) updateOrCreate(ctx context.Context, object, have *v1alpha1.ServiceEndpoint) (*v1alpha1.ServiceEndpoint, error) {
	if have != nil {
		change := *object
		change.Labels = mergeLabels(have, object.Labels)
		if result, err := b.client.update(ctx, &change); !apierrors.IsNotFound(err) {
			return result, err
		}
	}
	return b.client.apply(ctx, object)
}

// handleApplyResult handles the result of writing the record with this generation.
func (b *Backend) handleApplyResult(ctx context.Context, key types.NamespacedName, generation uint64, result *v1alpha1.ServiceEndpoint, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	o := b.own[key]
	current := o != nil && o.want != nil && o.want.Generation == generation
	switch {
	case err == nil:
		b.recordWriteSuccess(key, verbApply)
		b.handleOwnUpsert(key, result) //nolint:contextcheck // the local table is updated even if ctx is canceled
		switch {
		case !current:
		// A write into an object that is being deleted has no effect.
		case b.needsSync(o) && o.have != nil && o.have.ResourceVersion == result.ResourceVersion:
			b.markRefused(key, o, "the Kubernetes API modified a ServiceEndpoint on write", "hint", "check whether an admission webhook matches ServiceEndpoints")
		case o.refused:
			o.clearRefused()
			if b.needsSync(o) && o.have != nil {
				b.queue.Add(key) // something else changed it while it was refused
			}
		}
	case isPermanent(err):
		b.metrics.writes.WithLabelValues(verbApply, resultRefused).Inc()
		b.queue.Forget(key)
		if current {
			b.markRefused(key, o, "the Kubernetes API refuses a ServiceEndpoint", "error", err)
		}
	default:
		b.recordWriteFailure(ctx, key, verbApply, err)
	}
	b.signalWritten()
	if o != nil {
		o.writing, o.writeErr = nil, err
		if err == nil {
			o.labelAt = time.Now().Add(relabelInterval)
		}
	}
}

// handleDeleteResult handles the result of deleting the object with this UID.
func (b *Backend) handleDeleteResult(ctx context.Context, key types.NamespacedName, uid types.UID, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if err != nil && !apierrors.IsNotFound(err) {
		b.recordWriteFailure(ctx, key, verbDelete, err)
		return
	}
	b.recordWriteSuccess(key, verbDelete)
	if o := b.own[key]; o != nil && o.have != nil && o.have.UID == uid {
		o.have, o.deleted = nil, uid // until the watch reports the deletion
	}
}

func (b *Backend) recordWriteSuccess(key types.NamespacedName, verb string) {
	b.metrics.writes.WithLabelValues(verb, resultOK).Inc()
	b.queue.Forget(key)
	b.link.writeErr = nil
}

// recordWriteFailure records the error and retries later.
func (b *Backend) recordWriteFailure(ctx context.Context, key types.NamespacedName, verb string, err error) {
	if ctx.Err() != nil {
		return
	}
	b.metrics.writes.WithLabelValues(verb, resultFailed).Inc()
	err = withHint(err)
	if b.link.writeErr == nil && !b.checkLeaving() {
		b.log.Error("ServiceEndpoint cannot be written; retrying", "object", key.String(), "verb", verb, "error", err)
	}
	b.link.writeErr = err
	b.queue.AddRateLimited(key)
}

// isPermanent reports whether retrying soon is pointless, because the namespace is deleted or terminating, or the API
// server or a webhook considers the object invalid.
func isPermanent(err error) bool {
	if apierrors.IsInvalid(err) || apierrors.IsBadRequest(err) || apierrors.IsRequestEntityTooLargeError(err) ||
		apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) {
		return true
	}
	var status apierrors.APIStatus
	return apierrors.IsNotFound(err) && errors.As(err, &status) && status.Status().Details != nil && status.Status().Details.Kind == "namespaces"
}
