package attach

import (
	"cmp"
	"context"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// This file exists for the records of v0.6.0, which lack model.Pod.Components.

// nameStoredPods decides the reported names of such pods, before their listeners are published. Those replace the listeners of
// v0.6.0 anyway, so a new name closes no connection. A later one would, so a pod that the Kubernetes API does not deliver in time
// keeps its shared name for good. It still gets its component's keys.
func (m *Manager) nameStoredPods(ctx context.Context) {
	if m.cfg.Workloads == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout) // for all pods together
	defer cancel()
	for _, p := range m.Pods() {
		if p.Components != nil || !p.Unnamed || p.Services.Reported != "" {
			continue
		}
		w, err := m.cfg.Workloads.Lookup(ctx, p.Namespace, p.Name, cmp.Or(p.RuntimeUID, p.UID))
		if err != nil {
			m.log.Warn("pod keeps its shared name until it is replaced", "pod", p.Namespace+"/"+p.Name, "error", err)
		}
		m.table.update(p.Key, func(a *attachment) {
			if err == nil {
				a.learnComponent(w)
			} else if a.pod.Components == nil {
				a.pod.Services.Reported, a.access.unsaved = a.pod.Services.Name, true
			}
		})
	}
}

// learnComponent takes the component from the pod's current labels, unless it has been decided. The caller holds table.mu.
func (a *attachment) learnComponent(w model.Workload) {
	if a.pod.Components != nil {
		return
	}
	a.pod.Components, a.access.unsaved = admission.ListComponents(w), true
	a.pod.Services.Reported = cmp.Or(a.pod.Services.Reported, admission.ChooseReported(a.pod))
}
