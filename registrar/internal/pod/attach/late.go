package attach

import (
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/labeled"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// unlistedRetention is how long latePods remembers a pod that the Kubernetes API does not list. An ADD can precede the
// pod's object.
const unlistedRetention = time.Hour

// podID identifies a pod as the runtime does, so that an ADD has it before the Kubernetes API delivers the pod.
type podID struct{ namespace, name, uid string }

func identifyWorkload(w model.Workload) podID { return podID{w.Namespace, w.Name, w.UID} }

func identifyRequest(req *cniv1.AddRequest, d admission.Decision) podID {
	if d.Workload != nil {
		return identifyWorkload(*d.Workload)
	}
	args := req.GetCniArgs()
	return podID{args[cniv1.ArgNamespace], args[cniv1.ArgName], args[cniv1.ArgUID]}
}

// podStart says why a pod does not use the mesh for Kubernetes Services.
type podStart struct {
	// isLate is true if the pod asked for them when it started, and false if it was later found to stay out.
	isLate bool
	at     time.Time
}

// latePods resets the plaintext connections of a pod that started before the mesh was ready for it, once the pod uses the
// mesh for Kubernetes Services. A pool or a gRPC channel would otherwise bypass the mesh for the pod's whole life.
//
// A pod that was running before it was labeled keeps its connections. So does any pod whose history is unknown.
type latePods struct {
	table       *table
	admitter    *admitter
	files       *pluginFiles
	mesh        interface{ Missing() string }
	listLabeled func() labeled.List
	// reset is Config.ResetPlaintext.
	reset func(model.Pod) (int, error)
	// repeatDelay is the minimum time between a pod's two resets.
	repeatDelay time.Duration
	log         *slog.Logger
	now         func() time.Time

	mu sync.Mutex // guards the rest
	// atBoot is the list from before the node's boot, and so older than every sandbox. It is nil unless this is the first
	// registrar since then.
	atBoot labeled.List
	starts map[podID]podStart
	// joined holds the time of the first reset, until sweep has repeated it.
	joined map[model.AttachmentKey]time.Time
}

func (l *latePods) recordBoot() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.atBoot = l.listLabeled()
}

// recordAdd records the result of an ADD. After an error, the plugin may start the pod outside the mesh.
func (l *latePods) recordAdd(req *cniv1.AddRequest, d admission.Decision, err error) {
	id, isLate := identifyRequest(req, d), d.Services != admission.StayOut
	if d.Workload == nil {
		isLate = isLate && l.admitter.rules.NeedsWorkload(req) && l.listLabeled().Lookup(req) == labeled.Services
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil && d.Pod.Services.State == model.ServicesOn {
		delete(l.starts, id)
		return
	}
	l.starts[id] = podStart{isLate: isLate, at: l.now()}
}

// recordAdoption records a running pod whose ADD did not reach this process. The plugin's note says whether the pod was
// labeled. A pod has no note if the network plugin had rewritten the CNI chain, as many do at boot.
func (l *latePods) recordAdoption(req *cniv1.AddRequest, d admission.Decision) {
	id, note := identifyRequest(req, d), l.files.readUnmeshed(req.GetAttachment())
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, known := l.starts[id]; !known {
		wasLabeled := note.GetUsesServices() || l.atBoot.Lookup(req) == labeled.Services
		l.starts[id] = podStart{isLate: wasLabeled && d.Services != admission.StayOut, at: l.now()}
	}
}

// observe handles a change of a pod in the Kubernetes API. It looks only at the labels.
func (l *latePods) observe(w model.Workload) {
	switch {
	case w.Ending == model.Finished:
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.starts, identifyWorkload(w))
	case !w.Services.Asks:
		l.recordStayOut(w)
	}
}

func (l *latePods) recordStayOut(w model.Workload) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.starts[identifyWorkload(w)] = podStart{at: l.now()}
}

// finishJoin resets the connections of a running pod whose capture has begun, if the pod is late.
func (l *latePods) finishJoin(key model.AttachmentKey) {
	pod, gone := l.table.lookup(key)
	if gone != nil {
		return
	}
	id := podID{pod.Namespace, pod.Name, pod.RuntimeUID}
	l.mu.Lock()
	isLate := l.starts[id].isLate && l.reset != nil
	delete(l.starts, id)
	if isLate {
		l.joined[key] = l.now()
	}
	l.mu.Unlock()
	if isLate {
		l.resetPod(pod)
	}
}

// sweep repeats each reset once, because after a reboot a pod's servers join at about the same time as the pod, and a
// handshake may have been in progress. It waits for Envoy, without which the new connections would fail.
func (l *latePods) sweep() {
	l.refreshStarts()
	if l.mesh.Missing() != "" {
		return
	}
	var due []model.AttachmentKey
	l.mu.Lock()
	for key, at := range l.joined {
		if l.now().Sub(at) >= l.repeatDelay {
			due = append(due, key)
			delete(l.joined, key)
		}
	}
	l.mu.Unlock()
	for _, key := range due {
		if pod, gone := l.table.lookup(key); gone == nil {
			l.resetPod(pod)
		}
	}
}

// refreshStarts records the pods that stay out despite their labels, and forgets the pods that no longer exist.
func (l *latePods) refreshStarts() {
	listed := map[podID]bool{}
	if l.admitter.workloads != nil {
		workloads, ok := l.admitter.workloads.Pods()
		if !ok {
			return
		}
		rules := l.admitter.rules
		rules.ProbeServices = nil // it costs system calls, and never makes a pod stay out
		for _, w := range workloads {
			listed[identifyWorkload(w)] = true
			if verdict, _ := rules.DecideServices(w); verdict == admission.StayOut {
				l.recordStayOut(w)
			}
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	maps.DeleteFunc(l.starts, func(id podID, s podStart) bool { return !listed[id] && l.now().Sub(s.at) > unlistedRetention })
}

func (l *latePods) resetPod(pod model.Pod) {
	switch n, err := l.reset(pod); {
	case err != nil:
		l.log.Warn("cannot reset the plaintext connections of a pod that started before the mesh", "attachment", pod.Key.String(), "pod", pod.Name,
			"error", err, "hint", "if `kubectl portolan check` lists them, restart the pod")
	case n > 0:
		l.log.Info("reset the plaintext connections of a pod that started before the mesh", "attachment", pod.Key.String(), "pod", pod.Name, "connections", n)
	}
}
