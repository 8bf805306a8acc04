package kubernetes

import (
	"context"
	"reflect"
	"time"

	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/resourceversion"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Backoff before restoring an object that something else deleted or changed. The first restore is immediate,
// because a person probably deleted it. Repeated deletions have a cause, such as the garbage collector after the
// pod was deleted.
const (
	minPutBackDelay      = time.Second
	maxPutBackDelay      = 5 * time.Minute
	putBackResetInterval = 10 * time.Minute
)

// maxGeneration is the highest valid generation. Registrars derive generations from the clock, which reaches this
// value in 2116. A higher generation was not set by a registrar, and would leave no room for the next.
const maxGeneration = 1 << 62

// ownObject is one object of this node. Guarded by Backend.mu.
type ownObject struct {
	// uid of the record.
	uid string
	// want is the record that the object should have. It is nil if the object should
	// be deleted, or if an earlier process left it (gone distinguishes them).
	want *model.Endpoint
	// gone is set if the object should be deleted.
	gone bool
	// have is the object as last read from the API server; nil if there is none. It
	// is never older than this registrar's last write, which resourceVersions show.
	have *v1alpha1.ServiceEndpoint
	// writing is the content of this registrar's write in progress; nil if there is none.
	writing *v1alpha1.ServiceEndpointSpec
	// writeErr is the result of its last write.
	writeErr error
	// deleted is the UID of the object that this registrar deleted, until the watch
	// reports the deletion.
	deleted types.UID
	// written is the highest valid generation that the object ever had; readers accept only changes with a higher
	// generation.
	written uint64
	// refused is set if the API server will not accept want until something else changes. The write is retried at
	// retry, or never if retry is zero.
	refused bool
	retry   time.Time
	// labelAt is the earliest time at which the object is written only for its labels;
	// zero until it is known that it has none.
	labelAt time.Time
	// putBacks counts recent restores of the object, and last is the time of the latest restore.
	putBacks int
	last     time.Time
}

// setDesired sets ep as the desired record of its object.
func (b *Backend) setDesired(ep model.Endpoint) {
	key := keyOf(ep)
	if old, ok := b.keys[ep.UID]; ok && old != key {
		b.markForDeletion(old) // left by a version that named objects differently
	}
	delete(b.attached, ep.UID)
	delete(b.foreign.unusable, key) // this write replaces what an earlier process left
	b.keys[ep.UID] = key
	o := b.own[key]
	if o == nil {
		o = &ownObject{uid: ep.UID}
		b.own[key] = o
	}
	o.want, o.gone = &ep, false
	o.clearRefused()
	b.queue.Add(key)
}

// clearRefused clears the object's refused state.
func (o *ownObject) clearRefused() { o.refused, o.retry = false, time.Time{} }

// markRefused records that the API server does not accept the object, and logs it once. The
// registrar is not notified when the cause, such as another policy, is fixed, so it
// tries again later.
func (b *Backend) markRefused(key types.NamespacedName, o *ownObject, why string, args ...any) {
	first := !o.refused
	o.refused, o.retry = true, time.Time{}
	if b.checkLeaving() {
		return
	}
	if first {
		b.log.Error(why, append([]any{"object", key.String(), "again_in", b.refusedRetryDelay}, args...)...) //nolint:sloglint // the callers' are constants
	}
	o.retry = time.Now().Add(b.refusedRetryDelay)
	b.queue.AddAfter(key, b.refusedRetryDelay)
}

// markForDeletion marks the object to be deleted.
func (b *Backend) markForDeletion(key types.NamespacedName) {
	o := b.own[key]
	o.want, o.gone = nil, true
	o.clearRefused()
	if b.keys[o.uid] == key {
		delete(b.keys, o.uid)
	}
	b.queue.Add(key)
}

// isOrphan reports whether an earlier process left the object for a pod that
// is not attached.
func (b *Backend) isOrphan(o *ownObject) bool {
	if b.attached == nil || o.want != nil || o.gone {
		return false
	}
	_, attached := b.attached[o.uid]
	return !attached
}

// deleteOrphan withdraws an orphan's record and deletes the object.
func (b *Backend) deleteOrphan(key types.NamespacedName, o *ownObject) {
	b.metrics.orphans.Inc()
	b.log.Warn("deleting a ServiceEndpoint of this node that has no pod", "object", key.String(), "uid", o.uid)
	if b.keys[o.uid] == key {
		// Withdraw any generation, because no attached pod could publish it.
		_ = b.local.Withdraw(context.Background(), o.uid, o.written)
	}
	b.markForDeletion(key)
}

// targetObject returns the object to write: want, with a generation that every reader
// accepts. The second result is false if the API server has it already. A record
// that differs only in its generation, as after a restart, is not written.
func (b *Backend) targetObject(o *ownObject) (*v1alpha1.ServiceEndpoint, bool) {
	object, err := objectOf(*o.want, b.meshName(o.want.Service))
	if err != nil {
		return nil, false // Publish has checked it
	}
	if o.have != nil {
		same := object.Spec
		same.Generation = o.have.Spec.Generation
		if reflect.DeepEqual(same, o.have.Spec) && o.have.Spec.Generation <= maxGeneration {
			return nil, false
		}
	}
	object.Spec.Generation = max(object.Spec.Generation, int64(o.written)+1)
	return object, true
}

// needsSync reports whether the object must be written or deleted at the API server.
func (b *Backend) needsSync(o *ownObject) bool {
	switch {
	case o.want != nil:
		_, differs := b.targetObject(o)
		return differs
	case o.gone:
		return o.have != nil
	}
	return false
}

// handleOwnUpsert handles an object of this node that was read, or returned by a write.
func (b *Backend) handleOwnUpsert(key types.NamespacedName, object *v1alpha1.ServiceEndpoint) {
	o := b.own[key]
	if o == nil {
		o = &ownObject{uid: object.Spec.UID}
		b.own[key] = o
	}
	if object.UID == o.deleted || o.have != nil && isOlderVersion(object.ResourceVersion, o.have.ResourceVersion) {
		return // an older state than this registrar's last write
	}
	settled := o.want != nil && o.have != nil && !b.needsSync(o)
	o.have, o.deleted = trimObject(object), ""
	if g := object.Spec.Generation; g > 0 && g <= maxGeneration {
		o.written = max(o.written, uint64(g))
	}
	switch {
	case o.want != nil || o.gone:
		switch {
		case o.refused:
		case !b.needsSync(o):
			if o.want != nil && !hasLabels(o.have, labelsOf(*o.want)) {
				b.queue.Add(key) // relabelTarget delays it
			}
		case settled && (o.writing == nil || !reflect.DeepEqual(o.have.Spec, *o.writing)):
			b.putBack(key, o)
		default:
			b.queue.Add(key)
		}
	case b.isOrphan(o):
		b.deleteOrphan(key, o)
	default:
		b.serveLeftover(key, o)
	}
}

// serveLeftover serves an object that an earlier process left, until its pod is published
// again or found to be gone.
func (b *Backend) serveLeftover(key types.NamespacedName, o *ownObject) {
	if other, ok := b.keys[o.uid]; ok && other != key {
		b.log.Warn("deleting a duplicate ServiceEndpoint", "object", key.String(), "uid", o.uid, "first", other.String())
		b.markForDeletion(key)
		return
	}
	b.keys[o.uid] = key
	if ep, ok := b.readRecord(key, o.have); ok {
		b.serveRecord(ep)
	}
}

// handleOwnDelete handles the deletion of one of this node's objects, as of version.
func (b *Backend) handleOwnDelete(key types.NamespacedName, version string) {
	o := b.own[key]
	if o == nil || o.have != nil && isOlderVersion(version, o.have.ResourceVersion) {
		return
	}
	had := o.have != nil
	o.have, o.deleted = nil, ""
	switch {
	case o.want != nil:
		switch {
		case o.refused:
		case had:
			b.putBack(key, o)
		default:
			b.queue.Add(key) // a write into an object that was being deleted is lost
		}
	case o.gone:
		b.forgetObject(key)
	default:
		if _, attached := b.attached[o.uid]; !attached {
			_ = b.local.Withdraw(context.Background(), o.uid, o.written)
		}
		b.forgetObject(key)
	}
}

// putBack restores an object that something else changed or deleted, with exponential backoff.
func (b *Backend) putBack(key types.NamespacedName, o *ownObject) {
	if b.checkLeaving() {
		return
	}
	now := time.Now()
	if now.Sub(o.last) > putBackResetInterval {
		o.putBacks = 0
	}
	var pause time.Duration
	if o.putBacks > 0 {
		pause = min(minPutBackDelay<<min(o.putBacks-1, 16), maxPutBackDelay)
	}
	o.putBacks, o.last = o.putBacks+1, now
	b.metrics.putBack.Inc()
	b.log.Warn("restoring a ServiceEndpoint that was changed or deleted externally", "object", key.String(), "pause", pause)
	b.queue.AddAfter(key, pause)
}

// forgetObject drops the state of one of this node's objects.
func (b *Backend) forgetObject(key types.NamespacedName) {
	if o := b.own[key]; o != nil && b.keys[o.uid] == key {
		delete(b.keys, o.uid)
	}
	delete(b.own, key)
}

// trimObject returns the fields that are kept in memory for one of this node's objects.
func trimObject(object *v1alpha1.ServiceEndpoint) *v1alpha1.ServiceEndpoint {
	return &v1alpha1.ServiceEndpoint{
		Namespace: object.Namespace, Name: object.Name, UID: object.UID, ResourceVersion: object.ResourceVersion, Labels: object.Labels,
		Spec: object.Spec,
	}
}

// isOlderVersion reports whether resourceVersion a is older than b. It returns false if they cannot be compared, so the
// object from the API server is used.
func isOlderVersion(a, b string) bool {
	order, err := resourceversion.CompareResourceVersion(a, b)
	return err == nil && order < 0
}
