package attach

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// refreshWorkload sets the workload of a new attachment, which may have changed since the decision. The pod was in the
// Kubernetes API at that time, so it is finished if it is missing now.
func (m *Manager) refreshWorkload(pod model.Pod) {
	if m.cfg.Workloads == nil {
		return
	}
	w, ok := m.cfg.Workloads.Known(pod.Namespace, pod.Name, cmp.Or(pod.RuntimeUID, pod.UID))
	if !ok {
		w = finishedWorkload(pod)
	}
	m.table.mu.Lock()
	defer m.table.mu.Unlock()
	// If Observe has set the workload in the meantime, w may be older.
	if a, ok := m.table.pods[pod.Key]; ok && a.workload == nil {
		a.setWorkload(w, m.cfg.Now())
	}
}

// finishedWorkload returns the workload for a pod that is no longer in the Kubernetes API.
func finishedWorkload(p model.Pod) model.Workload {
	return model.Workload{Namespace: p.Namespace, Name: p.Name, UID: p.RuntimeUID, ObjectUID: p.UID, Ending: model.Finished}
}

// isSamePod reports whether w and p are the same pod. A pod's API object can change, because a static pod's object is
// only a mirror that the kubelet recreates after a deletion. The runtime's UID alone is not enough, because an object
// can claim any UID.
func isSamePod(w model.Workload, p model.Pod) bool {
	if p.UID != "" && p.UID == w.ObjectUID {
		return true
	}
	return p.RuntimeUID != "" && p.RuntimeUID == w.UID && p.Namespace == w.Namespace && p.Name == w.Name
}

// setWorkload stores the pod's state from the Kubernetes API, and reports whether its record
// changes with it. The caller holds table.mu.
func (a *attachment) setWorkload(w model.Workload, now time.Time) bool {
	old, owner, balancing := a.workload, a.takeSnapshot().AccidentalOwner(), a.describeBalancing()
	if w.Ready && (old == nil || !old.Ready) {
		a.readySince = now
	}
	a.workload, a.pod.UID, a.pod.RuntimeUID = &w, w.ObjectUID, cmp.Or(w.UID, a.pod.RuntimeUID)
	a.updateAccess(w)
	exported := a.pod.ExportTo
	if meshes, ok := admission.ExportTo(w); ok && !a.pod.Unnamed {
		a.pod.ExportTo = meshes
	}
	if limit, ok := admission.MaxConnections(w); ok && w.Ending != model.Finished { // a deleted pod has no annotations
		a.pod.MaxConnections = limit
	}
	a.pod.Balancing = annotation.SelectBalancing(w.Annotations)
	if !maps.Equal(balancing, a.describeBalancing()) {
		return true
	}
	if old != nil && len(a.pod.Ports) == 0 { // its record has neither health nor exports
		return (old.Ending == model.Finished) != (w.Ending == model.Finished)
	}
	return old == nil || old.Ready != w.Ready || old.Ending != w.Ending || !slices.Equal(exported, a.pod.ExportTo) ||
		owner != a.takeSnapshot().AccidentalOwner()
}

// Observe handles a change of a pod in the Kubernetes API: readiness, termination, ports, exports, balancing, access
// rule, connection limit or opt-in. It must not be called concurrently for the same pod. It does not wait for Envoy.
func (m *Manager) Observe(ctx context.Context, w model.Workload) {
	keys := m.table.attachmentsOf(w)
	m.late.observe(w)
	if w.Ending == model.Finished {
		m.problems.Clear(w)
	}
	if len(keys) == 0 {
		m.missed.wakeAdoption(w)
	}
	for _, key := range keys {
		m.table.mu.Lock()
		a, ok := m.table.pods[key]
		if !ok || a.phase == leaving {
			m.table.mu.Unlock()
			continue
		}
		turned := w.Ready && (a.workload == nil || !a.workload.Ready)
		edited := a.workload != nil && !maps.Equal(a.workload.Annotations, w.Annotations)
		lacksUID, exported, limit := a.pod.RuntimeUID == "", a.pod.ExportTo, a.pod.MaxConnections
		changed := a.setWorkload(w, m.cfg.Now())
		hasNewLimit := limit != a.pod.MaxConnections
		unstored := hasNewLimit || lacksUID && a.pod.Static() || !slices.Equal(exported, a.pod.ExportTo)
		m.table.mu.Unlock()
		m.enforcer.start(ctx, key)
		if hasNewLimit {
			m.cfg.notifyLimitChange(key)
		}
		if unstored {
			m.tasks.start(ctx, func(ctx context.Context) { m.storeObserved(ctx, key) })
		}
		if turned {
			// Its ports may have started listening since the last poll.
			m.cfg.Readiness.Kick(key)
		}
		if changed {
			m.endpoints.publish(ctx, key)
		}
		if edited {
			m.problems.WakeListenerCheck() // the messages quote the annotations
		}
		if w.Ending == model.Living {
			m.ports.reconcile(ctx, key)
			m.transitions.start(ctx, key)
		}
	}
}

// storeObserved stores what the next start cannot always read from the Kubernetes API: the last valid export-to and
// max-connections, and a static pod's runtime UID. That UID identifies the pod after its mirror is recreated,
// and a stored record may lack it.
func (m *Manager) storeObserved(ctx context.Context, key model.AttachmentKey) {
	ctx, unlock, err := m.keys.lockYielding(ctx, key)
	if err != nil {
		return
	}
	defer unlock()
	pod, gone := m.Check(key)
	if gone != nil || ctx.Err() != nil {
		return
	}
	if err := m.table.storeAgain(pod); err != nil {
		m.log.Error("cannot store a pod update; the next start tries again", "attachment", key.String(), "error", err)
	}
}
