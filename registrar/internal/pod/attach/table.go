package attach

import (
	"slices"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/problems"
)

func (m *Manager) filterPods(is func(*attachment) bool) []model.Pod {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]model.Pod, 0, len(m.pods))
	for _, a := range m.pods {
		if a.phase != leaving && is(a) {
			out = append(out, a.pod)
		}
	}
	slices.SortFunc(out, func(a, b model.Pod) int { return a.Key.Compare(b.Key) })
	return out
}

// listRunningPods returns the pods that are attached and registered, in key order.
func (m *Manager) listRunningPods() []model.Pod {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []model.Pod
	for _, a := range m.pods {
		if a.phase == attached && a.isRegistered() {
			out = append(out, a.pod)
		}
	}
	slices.SortFunc(out, func(a, b model.Pod) int { return a.Key.Compare(b.Key) })
	return out
}

// snapshotPods implements problems.Snapshot.
func (m *Manager) snapshotPods() []problems.Pod {
	m.mu.Lock()
	defer m.mu.Unlock()
	out := make([]problems.Pod, 0, len(m.pods))
	for _, a := range m.pods {
		out = append(out, a.takeSnapshot())
	}
	return out
}

// attachmentsOf returns the keys of a pod's attachments, in order.
func (m *Manager) attachmentsOf(w model.Workload) []model.AttachmentKey {
	m.mu.Lock()
	defer m.mu.Unlock()
	var out []model.AttachmentKey
	for key, a := range m.pods {
		if isSamePod(w, a.pod) {
			out = append(out, key)
		}
	}
	slices.SortFunc(out, model.AttachmentKey.Compare)
	return out
}

// sharesNetns reports whether another interface of the pod is attached. The caller holds mu.
func (m *Manager) sharesNetns(key model.AttachmentKey) bool {
	for other, a := range m.pods {
		if other != key && other.ContainerID == key.ContainerID && a.phase != leaving {
			return true
		}
	}
	return false
}

// isSuperseded reports whether the pod has a newer attachment, which happens when its sandbox was recreated and the old
// sandbox is not detached yet. The caller holds mu.
func (m *Manager) isSuperseded(a *attachment) bool {
	for _, o := range m.pods {
		isOtherSandbox := a.pod.UID != "" && o.pod.UID == a.pod.UID && o.pod.Key.ContainerID != a.pod.Key.ContainerID
		if isOtherSandbox && o.phase != leaving && o.pod.Since.After(a.pod.Since) {
			return true
		}
	}
	return false
}

// needsRestore reports whether an attachment is stored and not registered.
func (m *Manager) needsRestore(key model.AttachmentKey) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	a, ok := m.pods[key]
	return ok && a.phase == attached && !a.isRegistered()
}

// awaitsMirror reports whether a pod that is missing from the list may be a static pod whose mirror the kubelet is
// recreating. The pod watch handles that case itself if it saw the deletion, so this matters only for a registrar that
// started later.
func (m *Manager) awaitsMirror(p model.Pod) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	a, ok := m.pods[p.Key]
	if !ok || a.workload != nil || !p.Static() {
		return false
	}
	if a.mirrorMissingSince.IsZero() {
		a.mirrorMissingSince = m.cfg.Now()
	}
	return m.cfg.Now().Sub(a.mirrorMissingSince) < model.MirrorGrace
}

// hasUnconfirmedPorts reports whether a pod has ports that wait for confirmation.
func (m *Manager) hasUnconfirmedPorts(key model.AttachmentKey) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	a, ok := m.pods[key]
	return ok && len(a.unconfirmed) > 0
}

// setPorts changes the ports in memory and marks some as unconfirmed. It returns false if the pod is leaving.
func (m *Manager) setPorts(key model.AttachmentKey, ports []port.Port, def uint16, unproven []uint16) (model.Pod, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	a, ok := m.pods[key]
	if !ok || a.phase == leaving {
		return model.Pod{}, false
	}
	a.pod.Ports, a.pod.Default, a.unconfirmed = ports, def, slices.Concat(a.unconfirmed, unproven)
	return a.pod, true
}

// holdIdentity records the identity that an attachment holds, and returns the previous one. There can be a previous one
// at startup, when a pod's ports change while it is being restored. If the attachment was removed in the meantime, it
// records nothing and returns false.
func (m *Manager) holdIdentity(a *attachment, id model.Identity) (former model.Identity, ok bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if a.phase == leaving || m.pods[a.pod.Key] != a {
		return model.Identity{}, false
	}
	former, a.heldIdentity = a.heldIdentity, id
	return former, true
}

// storeAgain stores a changed attachment. The caller holds the key's lock, but an eviction does not wait for that lock,
// so storeAgain removes the record again if the attachment was evicted. The caller must itself unregister whatever it
// registers afterward.
func (m *Manager) storeAgain(pod model.Pod) error {
	if err := m.store.put(pod); err != nil {
		return err
	}
	if _, evicted := m.Check(pod.Key); evicted == nil {
		return nil // an eviction after this check removes the record
	}
	if err := m.store.remove(pod.Key); err != nil {
		m.log.Error("cannot remove the record of an evicted attachment; the next sweep tries again", "attachment", pod.Key.String(), "error", err)
	}
	return nil
}

// markDetached records that an attachment was detached, so that only an ADD can attach it again.
func (m *Manager) markDetached(key model.AttachmentKey) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.detached[key] = m.cfg.Now()
}

// forgetDetached drops the entries of detached that are older than readoptDelay.
func (m *Manager) forgetDetached() {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := m.cfg.Now()
	for key, at := range m.detached {
		if now.Sub(at) >= readoptDelay {
			delete(m.detached, key)
		}
	}
}
