package attach

import (
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/problems"
)

// table holds the attachments of this node. Manager adds and removes them, and its parts update their fields.
type table struct {
	store *store
	log   *slog.Logger
	now   func() time.Time

	// mu guards the fields below and every attachment's fields. It is never held across a call to another component.
	mu   sync.Mutex
	pods map[model.AttachmentKey]*attachment
	// detached holds the time at which attachments were detached, so that they are not adopted again.
	detached map[model.AttachmentKey]time.Time
}

// lookup returns the pod of an attachment that is not leaving, or an error of kind NotFound.
func (t *table) lookup(key model.AttachmentKey) (model.Pod, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a, ok := t.pods[key]; ok && a.phase != leaving {
		return a.pod, nil
	}
	return model.Pod{}, &Error{Kind: NotFound, Err: fmt.Errorf("attachment %s is not registered on this node", key)}
}

// listPods returns the pods that are not leaving, in key order.
func (t *table) listPods() []model.Pod {
	return t.filterPods(func(*attachment) bool { return true })
}

func (t *table) filterPods(is func(*attachment) bool) []model.Pod {
	t.mu.Lock()
	defer t.mu.Unlock()
	var selected []*attachment
	for _, a := range t.pods {
		if a.phase != leaving && is(a) {
			selected = append(selected, a)
		}
	}
	slices.SortFunc(selected, func(a, b *attachment) int { return a.pod.Key.Compare(b.pod.Key) })
	out := make([]model.Pod, len(selected))
	for i, a := range selected {
		out[i] = a.pod
	}
	return out
}

// listRunningPods returns the pods that are attached and registered, in key order.
func (t *table) listRunningPods() []model.Pod {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []model.Pod
	for _, a := range t.pods {
		if a.phase == attached && a.isRegistered() {
			out = append(out, a.pod)
		}
	}
	slices.SortFunc(out, func(a, b model.Pod) int { return a.Key.Compare(b.Key) })
	return out
}

// snapshotPods implements problems.Snapshot.
func (t *table) snapshotPods() []problems.Pod {
	t.mu.Lock()
	defer t.mu.Unlock()
	out := make([]problems.Pod, 0, len(t.pods))
	for _, a := range t.pods {
		out = append(out, a.takeSnapshot())
	}
	return out
}

// snapshotNotListening is like snapshotPods, but returns only the attachments of the pods that have a closed port. It is
// called after every change of a pod.
func (t *table) snapshotNotListening() (out []problems.Pod) {
	t.mu.Lock()
	defer t.mu.Unlock()
	uids := map[string]bool{}
	for _, a := range t.pods {
		if a.workload != nil && len(a.pod.Ports) > 0 && a.takeSnapshot().HasClosedPorts() {
			uids[a.workload.ObjectUID] = true
		}
	}
	for _, a := range t.pods {
		if a.workload != nil && uids[a.workload.ObjectUID] {
			out = append(out, a.takeSnapshot())
		}
	}
	return out
}

// attachmentsOf returns the keys of a pod's attachments, in order.
func (t *table) attachmentsOf(w model.Workload) []model.AttachmentKey {
	t.mu.Lock()
	defer t.mu.Unlock()
	var out []model.AttachmentKey
	for key, a := range t.pods {
		if isSamePod(w, a.pod) {
			out = append(out, key)
		}
	}
	slices.SortFunc(out, model.AttachmentKey.Compare)
	return out
}

// sharesNetns reports whether another interface of the pod is attached. The caller holds mu.
func (t *table) sharesNetns(key model.AttachmentKey) bool {
	for other, a := range t.pods {
		if other != key && other.ContainerID == key.ContainerID && a.phase != leaving {
			return true
		}
	}
	return false
}

// isSuperseded reports whether the pod has a newer attachment, which happens when its sandbox was recreated and the old
// sandbox is not detached yet. The caller holds mu.
func (t *table) isSuperseded(a *attachment) bool {
	for _, o := range t.pods {
		isOtherSandbox := a.pod.UID != "" && o.pod.UID == a.pod.UID && o.pod.Key.ContainerID != a.pod.Key.ContainerID
		if isOtherSandbox && o.phase != leaving && o.pod.Since.After(a.pod.Since) {
			return true
		}
	}
	return false
}

// needsRestore reports whether an attachment is stored and not registered.
func (t *table) needsRestore(key model.AttachmentKey) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	a, ok := t.pods[key]
	return ok && a.phase == attached && !a.isRegistered()
}

// awaitsMirror reports whether a pod that is missing from the list may be a static pod whose mirror the kubelet is
// recreating. The pod watch handles that case itself if it saw the deletion, so this matters only for a registrar that
// started later.
func (t *table) awaitsMirror(p model.Pod) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	a, ok := t.pods[p.Key]
	if !ok || a.workload != nil || !p.Static() {
		return false
	}
	if a.mirrorMissingSince.IsZero() {
		a.mirrorMissingSince = t.now()
	}
	return t.now().Sub(a.mirrorMissingSince) < model.MirrorGrace
}

// hasUnconfirmedPorts reports whether a pod has ports that wait for confirmation.
func (t *table) hasUnconfirmedPorts(key model.AttachmentKey) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	a, ok := t.pods[key]
	return ok && len(a.unconfirmed) > 0
}

// setPorts changes the ports in memory and marks some as unconfirmed. It returns false if the pod is leaving.
func (t *table) setPorts(key model.AttachmentKey, ports []port.Port, def uint16, unproven []uint16) (model.Pod, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a, ok := t.pods[key]
	if !ok || a.phase == leaving {
		return model.Pod{}, false
	}
	a.pod.Ports, a.pod.Default, a.unconfirmed = ports, def, slices.Concat(a.unconfirmed, unproven)
	return a.pod, true
}

// holdIdentity records the identity that an attachment holds, and returns the previous one. There can be a previous one
// at startup, when a pod's ports change while it is being restored. If the attachment was removed in the meantime, it
// records nothing and returns false.
func (t *table) holdIdentity(a *attachment, id model.Identity) (former model.Identity, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if a.phase == leaving || t.pods[a.pod.Key] != a {
		return model.Identity{}, false
	}
	former, a.heldIdentity = a.heldIdentity, id
	return former, true
}

// update calls change under mu, and returns the attachment and its pod. ok is false if the pod was evicted.
func (t *table) update(key model.AttachmentKey, change func(*attachment)) (a *attachment, pod model.Pod, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	a, ok = t.pods[key]
	if !ok || a.phase == leaving {
		return nil, model.Pod{Key: key}, false
	}
	change(a)
	return a, a.pod, true
}

// storeAgain stores a changed attachment. The caller holds the key's lock, but an eviction does not wait for that lock,
// so storeAgain removes the record again if the attachment was evicted. The caller must itself unregister whatever it
// registers afterward.
func (t *table) storeAgain(pod model.Pod) error {
	if err := t.store.put(pod); err != nil {
		return err
	}
	if _, evicted := t.lookup(pod.Key); evicted == nil {
		return nil // an eviction after this check removes the record
	}
	if err := t.store.remove(pod.Key); err != nil {
		t.log.Error("cannot remove the record of an evicted attachment; the next sweep tries again", "attachment", pod.Key.String(), "error", err)
	}
	return nil
}

// markDetached records that an attachment was detached, so that only an ADD can attach it again.
func (t *table) markDetached(key model.AttachmentKey) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.detached[key] = t.now()
}

// forgetDetached drops the entries of detached that are older than readoptDelay.
func (t *table) forgetDetached() {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := t.now()
	for key, at := range t.detached {
		if now.Sub(at) >= readoptDelay {
			delete(t.detached, key)
		}
	}
}
