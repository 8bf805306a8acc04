package attach

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// lostMark is the content of the run marker while strayCaptures.stateLost is set. The next process cannot tell from the
// new state file that running pods may lack a record.
const lostMark = "state lost\n"

// Restore replays the DELs that were spooled while no registrar ran, recovers lost records from the notes beside the
// plugin's pins, and registers all attached pods. Call it once, after the other components have started and before the
// registrar responds to Envoy or opens the CNI socket.
func (m *Manager) Restore(ctx context.Context) error {
	mark, err := os.ReadFile(spool.MarkerPath(m.cfg.NetnsDir))
	wiped := errors.Is(err, fs.ErrNotExist)
	if !wiped && (m.store.records.MayBeIncomplete() || string(mark) == lostMark) {
		m.strays.setStateLost(true)
	}
	m.replayDeleted(ctx)
	m.changeTrustDomain()
	m.nameStoredPods(ctx)
	m.recoverFromNotes(ctx)
	pods := m.Pods()
	var void []model.AttachmentKey
	var restoring sync.WaitGroup // concurrent, so that the timeouts do not add up
	for _, p := range pods {
		switch {
		case !m.cfg.Pins.Gone(p):
			restoring.Go(func() { m.restoreStored(ctx, p) })
		case wiped:
			void = append(void, p.Key)
		default:
			m.log.Warn("network namespace of a stored attachment is missing", "attachment", p.Key.String(), "netns", p.Netns)
		}
	}
	restoring.Wait()
	if err := ctx.Err(); err != nil {
		return err
	}
	m.dropStored(ctx, void, "the node was restarted")
	if wiped {
		// Write the marker last, so that the next start still detects the reboot if this one is interrupted.
		if err := m.strays.markRun(); err != nil {
			return err
		}
	}
	m.log.Info("attachments restored", "stored", len(pods), "running", len(m.table.listRunningPods()), "rebooted", wiped)
	return nil
}

// changeTrustDomain moves pods that were attached under another trust domain to the current one, because the mesh no
// longer signs certificates for the old domain.
func (m *Manager) changeTrustDomain() {
	var former []model.Pod
	m.table.mu.Lock()
	for _, a := range m.table.pods {
		if a.pod.Identity.TrustDomain != m.cfg.TrustDomain {
			a.pod.Identity.TrustDomain = m.cfg.TrustDomain
			former = append(former, a.pod)
		}
	}
	m.table.mu.Unlock()
	if len(former) == 0 {
		return
	}
	m.log.Warn("trust domain changed; stored attachments get new identities", "attachments", len(former), "trust_domain", m.cfg.TrustDomain)
	if err := m.store.put(former...); err != nil {
		m.log.Error("cannot store the attachments' new identities; the next start tries again", "attachments", len(former), "error", err)
	}
}

// recoverFromNotes restores the pods that have a note and a pin but no record, because the state file was lost or the
// registrar crashed during their ADD. Either their listeners were confirmed, or their ADD failed and a DEL follows. If
// other records exist, it skips recent notes, which belong to ADDs that will arrive once the socket is open.
func (m *Manager) recoverFromNotes(ctx context.Context) {
	kept := len(m.Pods()) > 0
	// One timeout covers all notes. Once the pod list is complete, pods in it are found immediately and the others are
	// gone.
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	var unrecovered []*cniv1.AddRequest
	for _, e := range m.files.scanNotes(m.cfg.NetnsDir) {
		if e.Kind != spool.Attached {
			continue
		}
		req := e.Note.GetAttached()
		key, noted := model.KeyOf(req.GetAttachment()), time.Unix(0, e.Note.GetUnixNanos())
		if _, err := m.Check(key); err == nil || kept && m.files.isAddInProgress(e) {
			continue
		}
		d, err := m.admitter.decide(req, ignorePendingPolicies(m.admitter.lookupWithWait(ctx)))
		if d.Pod.Access.Unknown {
			d.Meshed = true // Envoy and the pod's filter still have the last valid rule
		} else if err != nil {
			m.log.Error("cannot recover attachment from the plugin's note yet", "attachment", key.String(), "error", err)
		}
		if !d.Meshed {
			unrecovered = append(unrecovered, req)
		}
		if !d.Meshed || m.cfg.Pins.Gone(d.Pod) {
			continue
		}
		d.Pod.Since = noted
		m.markers.recoverMarked(&d.Pod)
		if err := m.store.put(d.Pod); err != nil {
			m.log.Error("cannot store a recovered attachment; the next start recovers it again", "attachment", key.String(), "error", err)
		}
		m.table.mu.Lock()
		m.table.pods[key] = newStoredAttachment(d.Pod)
		m.table.pods[key].staleCapture = true
		m.table.mu.Unlock()
		m.refreshWorkload(d.Pod) // the Kubernetes API may have sent it already
		m.cfg.notifyLimitChange(key)
		m.metrics.recovered.Inc()
		m.log.Warn("recovered attachment without a record from the plugin's note", "attachment", key.String(), "pod", d.Pod.Name, "service", d.Pod.Service.String())
	}
	for _, req := range unrecovered {
		m.strays.remove(req)
	}
}

const (
	// certificateTimeout limits how long startup waits for the pods' certificates. It is long enough for a signer that
	// starts at the same time.
	certificateTimeout = 10 * time.Second
	// firstStateTimeout limits how long startup waits for a pod's listen table.
	firstStateTimeout = 2 * time.Second
)

// restoreStored calls restorePod at startup. A pod whose certificate is denied, or whose signer does not respond, must
// not block the other pods. It gets no requests until a sweep obtains its certificate.
func (m *Manager) restoreStored(ctx context.Context, p model.Pod) {
	bounded, cancel := context.WithTimeout(ctx, certificateTimeout)
	defer cancel()
	if err := m.restorePod(bounded, p); err != nil && ctx.Err() == nil {
		m.log.Error("cannot restore a stored attachment; the next sweep tries again", "attachment", p.Key.String(), "pod", p.Name, "error", err)
		m.endpoints.withdraw(ctx, p)
	}
}

// restorePod registers a stored pod. Its ports stay published unchanged until the listen table is read. restorePod
// waits for that read, because an unpublished pod must be in the registry before the registrar responds to Envoy. The
// caller holds the key's lock, or knows that nothing else works on the key.
func (m *Manager) restorePod(ctx context.Context, p model.Pod) error {
	m.table.mu.Lock()
	a, ok := m.table.pods[p.Key]
	m.table.mu.Unlock()
	if !ok {
		return nil
	}
	seen := make(chan struct{})
	var once sync.Once
	watched, err := m.listeners.registerPod(ctx, a, func(s PortState) {
		m.listeners.observePorts(ctx, p.Key, s)
		once.Do(func() { close(seen) })
	})
	if _, gone := m.Check(p.Key); gone != nil {
		return nil //nolint:nilerr // the pod was deleted in the meantime
	}
	if err != nil {
		return fmt.Errorf("attachment %s: %w", p.Key, err)
	}
	if !watched {
		return nil // its netns was removed after the check, and a sweep removes the orphan
	}
	select {
	case <-seen:
	case <-time.After(firstStateTimeout):
	case <-ctx.Done():
	}
	return nil
}

// Recorded returns the registered pods that have a record or will get one soon, in key order. This excludes finished
// pods.
func (m *Manager) Recorded() []model.Pod {
	return slices.DeleteFunc(m.Registered(), m.hasEnded)
}

// hasEnded reports whether a pod is finished according to the Kubernetes API. The watch never delivers a pod that was
// deleted while no registrar ran, so a pod that is missing from the complete list also counts.
func (m *Manager) hasEnded(p model.Pod) bool {
	m.table.mu.Lock()
	a, ok := m.table.pods[p.Key]
	received, ended := ok && a.workload != nil, !ok || a.endingState() == model.Finished
	m.table.mu.Unlock()
	if received || ended || m.cfg.Workloads == nil || !m.admitter.podsSynced() {
		return ended
	}
	_, known := m.cfg.Workloads.Known(p.Namespace, p.Name, cmp.Or(p.RuntimeUID, p.UID))
	return !known
}

// dropStored removes attachments that were not registered in this process, with one
// write for all of them.
func (m *Manager) dropStored(ctx context.Context, keys []model.AttachmentKey, why string) {
	var stored []model.AttachmentKey
	for _, key := range keys {
		if err := m.cfg.Registry.Withdraw(ctx, key.String(), m.endpoints.nextGeneration(0)); err != nil {
			m.log.Error("cannot withdraw endpoint", "uid", key.String(), "error", err)
		}
		if err := m.cfg.Pins.RemoveNote(key); err != nil {
			m.log.Warn("cannot remove the note of an attachment", "attachment", key.String(), "error", err)
		}
		m.table.mu.Lock()
		if _, ok := m.table.pods[key]; ok {
			stored = append(stored, key)
			delete(m.table.pods, key)
		}
		m.table.mu.Unlock()
	}
	if len(stored) == 0 {
		return
	}
	if err := m.store.remove(stored...); err != nil {
		m.log.Error("cannot remove the records of attachments", "attachments", len(stored), "error", err)
	}
	m.metrics.detached.Add(float64(len(stored)))
	m.log.Info("stored attachments dropped", "attachments", fmt.Sprint(stored), "why", why)
}

// replayDeleted applies the DELs in the spool.
func (m *Manager) replayDeleted(ctx context.Context) {
	m.applySpooledDels(ctx, slices.DeleteFunc(m.files.scanNotes(m.cfg.SpoolDir), func(e spool.Entry) bool { return e.Kind != spool.Deleted }))
}

func (m *Manager) applySpooledDels(ctx context.Context, notes []spool.Entry) {
	var mu sync.Mutex // guards dropped
	var dropped []model.AttachmentKey
	forEach(notes, func(e spool.Entry) {
		deleted := e.Note.GetDeleted().GetAttachment()
		key, at := model.KeyOf(deleted), time.Unix(0, e.Note.GetUnixNanos())
		m.table.mu.Lock()
		a, known := m.table.pods[key]
		registered := known && a.isRegistered()
		m.table.mu.Unlock()
		// An ADD removes the DEL's note first, so a missing note means that the sandbox was added again. Timestamps
		// cannot decide the order, because the clock may have been stepped back in between.
		void := known && !m.files.isDelSpooled(deleted)
		if !void && !m.files.startedSince(deleted, at) {
			m.table.markDetached(key)
		}
		switch {
		case void:
		case registered:
			m.sweepPod(ctx, model.Pod{Key: key}, "spooled DEL")
		default:
			mu.Lock()
			defer mu.Unlock()
			dropped = append(dropped, key)
		}
	})
	m.dropStored(ctx, dropped, "spooled DEL")
	for _, e := range notes {
		m.files.removeNote(m.cfg.SpoolDir, e.Name)
	}
}

// Replay processes what the plugin left on disk since the last pass: spooled DELs, pods that started unmeshed but
// should be meshed, and pins whose ADD was lost.
func (m *Manager) Replay(ctx context.Context) {
	m.table.forgetDetached()
	m.replayDeleted(ctx)
	var restoring sync.WaitGroup // concurrent, so that the timeouts do not add up
	for _, p := range m.Pods() {
		if m.table.needsRestore(p.Key) {
			restoring.Go(func() { m.restoreLate(ctx, p.Key) })
		}
	}
	restoring.Wait()
	known := m.admitter.podsSynced() // until then it is unknown which pods should be meshed
	forEach(m.files.scanNotes(m.cfg.SpoolDir), func(e spool.Entry) {
		if e.Kind == spool.Unmeshed && known {
			req := e.Note.GetUnmeshed()
			// The plugin kept no pin, so only the runtime's path is left.
			req.Netns = req.GetRuntimeNetns()
			if m.adoptCandidate(ctx, candidateFromNote(m.cfg.SpoolDir, e, req)) {
				m.files.removeNote(m.cfg.SpoolDir, e.Name)
			}
		}
	})
	forEach(m.files.scanNotes(m.cfg.NetnsDir), func(e spool.Entry) {
		if e.Kind == spool.Attached && !m.files.isAddInProgress(e) {
			c := candidateFromNote(m.cfg.NetnsDir, e, e.Note.GetAttached())
			if _, err := m.Check(c.key()); err == nil {
				return // the common case; removeUnfinished would block during a change of ports
			}
			if known {
				m.adoptCandidate(ctx, c)
			}
			m.removeUnfinished(ctx, c)
		}
	})
}

// restoreLate calls restorePod for a pod that could not be registered at startup, because its netns or certificate was
// missing. An ADD or DEL for the pod may be running.
func (m *Manager) restoreLate(ctx context.Context, key model.AttachmentKey) {
	ctx, cancel := context.WithTimeout(ctx, adoptTimeout)
	defer cancel()
	ctx, unlock, err := m.keys.lockYielding(ctx, key)
	if err != nil {
		return
	}
	defer unlock()
	p, gone := m.Check(key)
	if gone != nil || !m.table.needsRestore(key) || m.cfg.Pins.Gone(p) {
		return
	}
	if err := m.restorePod(ctx, p); err != nil && !isRemovalPending(ctx) {
		m.log.Warn("still cannot restore a stored attachment", "attachment", key.String(), "error", err)
	}
}
