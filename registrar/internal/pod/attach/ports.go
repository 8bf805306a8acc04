package attach

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/problems"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// portUpdater applies edits of a running pod's port annotations.
type portUpdater struct {
	table     *table
	keys      *keyLocks
	admitter  *admitter
	listeners *podListeners
	captures  *captureWriter
	enforcer  *enforcer
	endpoints *endpointWriter
	problems  *problems.Tracker
	tasks     *backgroundTasks
	log       *slog.Logger
	drainWait time.Duration
}

// reconcile applies the ports in a running pod's annotations. Other edits take effect only when the pod is
// recreated. If the annotations are invalid, the pod keeps its ports and the problem is reported once.
func (u *portUpdater) reconcile(ctx context.Context, key model.AttachmentKey) {
	if u.checkAnnotations(key) {
		u.tasks.start(ctx, func(ctx context.Context) { u.changePorts(ctx, key) })
	}
}

// checkAnnotations reports the problems of an attached pod's annotations. It returns whether the annotated ports differ
// from the pod's ports.
func (u *portUpdater) checkAnnotations(key model.AttachmentKey) (change bool) {
	u.table.mu.Lock()
	a, ok := u.table.pods[key]
	if !ok || a.phase == leaving || a.workload == nil || a.endingState() != model.Living {
		u.table.mu.Unlock()
		return false
	}
	w, pod, phase, superseded := *a.workload, a.pod, a.phase, u.table.isSuperseded(a)
	u.table.mu.Unlock()
	_, _, change = newPorts(pod, w)
	if superseded {
		return change
	}
	u.problems.Report(w, problems.Requested, u.admitter.rules.Edits(pod, w)...)
	if phase == attached {
		u.problems.Report(w, problems.Adoption)
	}
	return change
}

// newPorts returns the ports in a running pod's current annotations, and whether they differ from the pod's ports. An
// Unnamed pod gets its first ports together with its mesh name.
func newPorts(pod model.Pod, w model.Workload) (ports []port.Port, def uint16, change bool) {
	ports, def, ok := admission.Ports(w)
	ok = ok && !pod.Unnamed
	if ok && len(missingPorts(pod.Ports, ports)) > 0 {
		// The invalid rule may be the one that was meant to protect a new port.
		_, err := admission.ResolveAccess(pod, w)
		ok = err == nil
	}
	if pod.Services.HasListeners() {
		// The application cannot serve a port on which Envoy listens.
		reserved := append(port.Services(), pod.Services.ListPorts()...)
		ok = ok && !slices.ContainsFunc(ports, func(p port.Port) bool { return slices.Contains(reserved, p.Number) })
		change = pod.Services.PortsListed != admission.ListsPorts(w.Annotations)
	}
	return ports, def, ok && (change || pod.Default != def || !slices.Equal(pod.Ports, ports))
}

// changePorts waits for the attachment's lock and applies the ports in the pod's annotations. It repeats if the
// annotations change in the meantime.
func (u *portUpdater) changePorts(ctx context.Context, key model.AttachmentKey) {
	ctx, unlock, err := u.keys.lockYielding(ctx, key)
	if err != nil {
		return
	}
	defer unlock()
	for u.changePortsOnce(ctx, key) {
		continue
	}
}

// changePortsOnce applies one change of ports and reports whether there was one. A removed port leaves the load
// assignments first, and its filter chain is removed after the drain. A new port is published once Envoy has
// acknowledged its chain. Until the drain is over, the pod keeps its old default port, even if that port is being
// removed.
func (u *portUpdater) changePortsOnce(ctx context.Context, key model.AttachmentKey) bool {
	u.table.mu.Lock()
	a, ok := u.table.pods[key]
	if !ok || a.phase == leaving || a.workload == nil || ctx.Err() != nil {
		u.table.mu.Unlock()
		return false
	}
	pod, w := a.pod, *a.workload
	u.table.mu.Unlock()
	ports, def, change := newPorts(pod, w)
	if !change {
		return false
	}
	if going := missingPorts(ports, pod.Ports); len(going) > 0 {
		u.table.setPorts(key, pod.Ports, pod.Default, going)
		if len(ports) > 0 || pod.Services.HasListeners() {
			u.endpoints.publish(ctx, key)
		} else {
			u.endpoints.withdraw(ctx, pod)
		}
		// Always wait the full time. We cannot tell when other nodes' Envoys stop using the port, and unlike during a
		// DEL, their connections are not refused.
		if !sleep.For(ctx, u.drainWait) {
			return false
		}
	}
	u.table.mu.Lock()
	a.pod.Services.PortsListed = pod.Services.HasListeners() && admission.ListsPorts(w.Annotations)
	u.table.mu.Unlock()
	now, ok := u.table.setPorts(key, ports, def, missingPorts(pod.Ports, ports))
	if !ok {
		return false
	}
	if !now.HasRecord() {
		u.endpoints.withdraw(ctx, now) // again, in case its listen table or readiness changed during the drain
	}
	if err := u.table.storeAgain(now); err != nil {
		u.log.Error("cannot store a pod's new ports; the next start reads its annotations", "attachment", key.String(), "error", err)
	}
	if _, err := u.listeners.registerPod(ctx, a, func(s PortState) { u.listeners.observePorts(ctx, key, s) }); err != nil {
		return false
	}
	_, _ = u.enforcer.run(key) // the pod may have gained or lost its inbound listener; run reports an error
	if now.MeshDNS() != pod.MeshDNS() {
		if _, err := u.captures.ensure(key); err != nil {
			u.log.Warn("cannot update DNS capture after port 53 changed; the next sweep tries again", "attachment", key.String(), "pod", now.Name, "error", err)
		}
	}
	u.log.Info("ports of a running pod changed", "attachment", key.String(), "pod", now.Name, "ports", fmt.Sprint(now.Ports))
	u.listeners.confirmPorts(ctx, now)
	return true
}

// missingPorts returns the numbers of the ports that are not in have. A port whose protocol changes within the same
// class counts as unchanged.
func missingPorts(have, ports []port.Port) []uint16 {
	var out []uint16
	for _, p := range ports {
		if !slices.ContainsFunc(have, func(o port.Port) bool { return o.Number == p.Number && o.Protocol.Class() == p.Protocol.Class() }) {
			out = append(out, p.Number)
		}
	}
	return out
}
