package attach

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/problems"
)

const (
	// adoptDelay is the minimum age of a note for adoption. A newer note may belong to an ADD in progress.
	adoptDelay = 10 * time.Second
	// adoptTimeout limits a sweep's work on one pod. The next sweep tries again.
	adoptTimeout = 5 * time.Second
	// readoptDelay is how long a detached attachment is excluded from adoption. It can still look alive after the
	// response to its DEL: its note, pin and netns remain for a moment, a running sweep still has it in its list, and
	// if the plugin was killed, its files remain until the runtime calls the plugin again.
	readoptDelay = 10 * time.Minute
)

// candidate is a pod that may be running without an attachment.
type candidate struct {
	req *cniv1.AddRequest
	// note is the path of the plugin's note for the pod, and since is when the note was written. Both are zero for a
	// candidate from the runtime's list.
	note  string
	since time.Time
}

// candidateFromNote returns the candidate that a note names.
func candidateFromNote(dir string, e spool.Entry, req *cniv1.AddRequest) candidate {
	return candidate{req: req, note: filepath.Join(dir, e.Name), since: time.Unix(0, e.Note.GetUnixNanos())}
}

func (c candidate) key() model.AttachmentKey { return model.KeyOf(c.req.GetAttachment()) }

// toPod returns a pod with only the candidate's key and network namespace paths.
func (c candidate) toPod() model.Pod {
	return model.Pod{Key: c.key(), Netns: c.req.GetNetns(), RuntimeNetns: c.req.GetRuntimeNetns()}
}

// isNoteRemoved reports whether the plugin has removed the note, which it does on DEL.
func (c candidate) isNoteRemoved() bool {
	return c.note != "" && !fileExists(c.note)
}

func fileExists(path string) bool {
	_, err := os.Lstat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// adoptSandbox attaches a running pod from the runtime's list without an ADD.
func (m *Manager) adoptSandbox(ctx context.Context, req *cniv1.AddRequest) bool {
	return m.adoptCandidate(ctx, candidate{req: req})
}

// adoptCandidate attaches a running pod without an ADD. It returns true if no retry is needed, because the pod was
// adopted, is already attached, should not be meshed, is terminating, or is gone.
func (m *Manager) adoptCandidate(ctx context.Context, c candidate) bool {
	key := c.key()
	// Check before waiting for anything, because the list that named the candidate may be stale.
	if m.isSettled(c) {
		return true
	}
	find := m.admitter.lookupCached
	if m.strays.mayExist(key) {
		find = ignorePendingPolicies(find)
	}
	d, err := m.admitter.decide(c.req, find)
	switch {
	case err == nil:
	case KindOf(err) == BadInput && d.Workload != nil:
		m.problems.Report(*d.Workload, problems.Adoption, admission.Refused(err)...)
		return true
	case KindOf(err) != BadInput && m.cfg.Pins.Gone(c.toPod()):
		return true
	default:
		m.log.Warn("running pod cannot be adopted", "attachment", key.String(), "error", err)
		return KindOf(err) == BadInput
	}
	if !d.Meshed || endingOf(d.Workload) != model.Living {
		return true
	}
	if why := m.Missing(); why != "" { // every candidate would wait for it
		m.log.Warn("running pod is not adopted yet", "attachment", key.String(), "pod", d.Pod.Name, "missing", why)
		return false
	}
	if !c.since.IsZero() {
		// Date the attachment to its note, so that a DEL or a new owner of its address that came later counts as newer.
		d.Pod.Since = c.since
	}
	ctx, cancel := context.WithTimeout(ctx, adoptTimeout)
	defer cancel()
	ctx, unlock, err := m.keys.lockYielding(ctx, key)
	if err != nil {
		m.log.Warn("running pod is not adopted yet", "attachment", key.String(), "pod", d.Pod.Name, "error", err)
		return false
	}
	defer unlock()
	return m.adoptLocked(ctx, c, d)
}

// adoptLocked completes adoptCandidate, which holds the lock of the candidate's key.
func (m *Manager) adoptLocked(ctx context.Context, c candidate, d admission.Decision) bool {
	key := c.key()
	// Check again, now that no DEL for it can be running.
	if m.isSettled(c) {
		return true
	}
	if m.cfg.Pins.Gone(d.Pod) {
		return m.checkInvisibleNetns(c, d.Pod)
	}
	m.warnUnknown(d, c.req)
	err := m.attachRunning(ctx, d)
	if isRemovalPending(ctx) {
		return true
	}
	m.missed.recordAdoption(d.Pod.UID, err)
	if err != nil {
		m.log.Warn("running pod is not adopted yet", "attachment", key.String(), "pod", d.Pod.Name, "error", err)
		return false
	}
	m.metrics.recovered.Inc()
	m.log.Info("running pod adopted", "attachment", key.String(), "pod", d.Pod.Name, "service", d.Pod.Service.String())
	return true
}

// checkInvisibleNetns handles a candidate whose network namespace cannot be found, and reports whether the pod is gone.
// A candidate without a note was just listed by the runtime, so it is running and the registrar lacks a mount.
func (m *Manager) checkInvisibleNetns(c candidate, pod model.Pod) bool {
	if c.note != "" {
		return true
	}
	m.log.Warn("cannot adopt running pod: its network namespace is not visible", "attachment", pod.Key.String(), "pod", pod.Name, "netns", pod.Netns,
		"hint", "mount the runtime's network namespace directory into the registrar (in a cluster, set runtimeNetnsDir)")
	return false
}

// isSettled reports whether a candidate must no longer be adopted, because it is attached or was detached after it was
// listed.
func (m *Manager) isSettled(c candidate) bool {
	key := c.key()
	m.table.mu.Lock()
	_, known := m.table.pods[key]
	at, left := m.table.detached[key]
	m.table.mu.Unlock()
	return known || left && !m.files.startedSince(c.req.GetAttachment(), at) || c.isNoteRemoved() || m.files.isDelSpooled(c.req.GetAttachment())
}

// removeUnfinished removes the note and pin of an unattached pod whose network namespace the runtime has removed. This
// happens if the plugin was killed before it called the registrar and no DEL followed. The pin would keep the namespace
// alive forever.
func (m *Manager) removeUnfinished(ctx context.Context, c candidate) {
	key := c.key()
	unlock, err := m.keys.lock(ctx, key)
	if err != nil {
		return
	}
	defer unlock()
	if _, err := m.Check(key); err == nil || c.isNoteRemoved() {
		return // sweepOrphans removes it, or the plugin did
	}
	if !m.cfg.Pins.Gone(c.toPod()) {
		return
	}
	if err := m.cfg.Pins.Unpin(key); err != nil {
		m.log.Warn("cannot remove the pin of a pod that is gone", "attachment", key.String(), "error", err)
		return
	}
	m.log.Info("removed the pin and note of an incomplete ADD", "attachment", key.String())
}

// attachRunning attaches a running pod. The caller holds the key's lock. If only joining for Kubernetes Services fails,
// the pod stays attached and a sweep tries again. A pod whose record may have been lost skips ServicesStandby, in which
// its callers would fall back to plaintext.
func (m *Manager) attachRunning(ctx context.Context, d admission.Decision) error {
	if d.Pod.Services.HasListeners() && !m.strays.mayExist(d.Pod.Key) {
		d.Pod.Services = limitForRunning(d.Pod.Services, m.admitter.rules.PortMode)
	}
	m.markers.recoverMarked(&d.Pod)
	err := m.attachPod(ctx, d, func(admission.Decision) error { return nil })
	m.metrics.adds.WithLabelValues(classifyOutcome(true, err)).Inc()
	if err != nil && d.Pod.Access.Rule.Restricts() && !m.strays.mayExist(d.Pod.Key) {
		// The pod had no filter before. Without an attachment, its token would be removed and its probes would fail.
		_ = m.filters.remove(d.Pod) // it logs the error
	}
	if err != nil {
		return err
	}
	if d.Workload != nil {
		m.problems.SetAddResult(*d.Workload, nil) // a later sandbox may have started without the plugin
	}
	return m.transitions.finishAdoption(ctx, d.Pod.Key)
}
