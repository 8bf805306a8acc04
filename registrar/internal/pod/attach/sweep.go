package attach

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/rulecache"
)

const (
	// orphanPasses is how many consecutive sweeps must find a netns gone before its attachment is removed as an orphan.
	// The runtime may be between the unmount and the DEL.
	orphanPasses = 3
	// breakerShare and breakerFloor configure a circuit breaker. If one pass would remove more than this share of the
	// attachments and more than the floor, it removes none, because it is more likely that the registrar cannot see the
	// namespaces.
	breakerShare = 0.3
	breakerFloor = 2
)

// tripsBreaker reports whether n of total attachments are too many to remove in one pass.
func tripsBreaker(n, total int) bool {
	return n > breakerFloor && float64(n) > breakerShare*float64(total)
}

// sweepConcurrency is how many pods a sweep handles concurrently. It is high enough that pods waiting for a
// certificate, Envoy or their callers barely delay the others, and low enough that Envoy opens all their listeners
// within adoptTimeout.
const sweepConcurrency = 50

// forEach calls handle for each item, up to sweepConcurrency concurrently, and waits for all calls.
func forEach[T any](items []T, handle func(T)) {
	var group errgroup.Group
	group.SetLimit(sweepConcurrency)
	for _, item := range items {
		group.Go(func() error { handle(item); return nil })
	}
	_ = group.Wait() // there are no errors
}

// startupAdoptionInterval is how often a starting registrar checks whether it can adopt the pods that run outside the
// mesh.
const startupAdoptionInterval = 200 * time.Millisecond

// adoptionBatchDelay is how long running pods that opt in are collected, so that labeling a namespace causes one sweep
// for all its pods. It also limits how often such sweeps list all of the runtime's sandboxes.
const adoptionBatchDelay = 500 * time.Millisecond

// Run sweeps until ctx is canceled. It handles orphans, the spool, captures that another process flushed, and pods that
// started without the plugin. Those pods do not wait for SweepInterval, but are adopted right after an installation, a
// node's boot or a new label. Run calls Stop before it returns.
func (m *Manager) Run(ctx context.Context) error {
	defer m.Stop()
	defer context.AfterFunc(ctx, m.tasks.stop)() // a sweep may wait for a task's lock, and delay the return
	t := time.NewTicker(m.cfg.SweepInterval)
	defer t.Stop()
	first := time.NewTicker(startupAdoptionInterval)
	defer first.Stop()
	var late <-chan time.Time // nil while no pod waits
	// The watchers run concurrently, because a sweep can block on Envoy.
	var wg sync.WaitGroup
	wg.Go(func() { m.problems.WatchListeners(ctx, m.table.snapshotNotListening, m.cfg.Mesh, m.cfg.Now) })
	if m.cfg.Workloads != nil {
		wg.Go(func() { m.problems.WatchOwners(ctx, m.table.snapshotPods, m.cfg.Mesh) })
	}
	if m.cfg.Targets != nil && m.cfg.Workloads != nil {
		wg.Go(func() { m.problems.WatchTargets(ctx, m.table.snapshotPods, m.cfg.Targets) })
	}
	if m.cfg.Answers != nil && m.cfg.Workloads != nil { // in standalone mode there is no owner to report to
		wg.Go(func() { m.problems.WatchProtocols(ctx, m.table.snapshotPods, m.cfg.Answers) })
	}
	wg.Go(func() { m.listeners.watchHops(ctx) })
	wg.Go(func() {
		m.cfg.Exported.Follow(ctx, func(key model.AttachmentKey) { m.enforcer.markExported(ctx, key) })
	})
	defer wg.Wait()
	defer m.cfg.RuleCache.StartSweep(nil)
	m.cfg.RuleCache.StartSweep(m.listNamespaces())
	m.enforcer.sweep(ctx, m.strays.stateLost)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-first.C:
			if m.canAdopt() {
				first.Stop()
				m.sweepWorkloads(ctx)
				m.strays.sweep(ctx)
				m.transitions.sweep(ctx)
			}
		case <-m.missed.adoptionWanted:
			if late == nil {
				late = time.After(adoptionBatchDelay)
			}
		case <-late:
			late = nil
			if m.canAdopt() {
				m.sweepWorkloads(ctx)
			}
		case <-t.C:
			m.Sweep(ctx)
		}
	}
}

// canAdopt reports whether it is known which pods should be meshed, and nothing
// that an ADD needs is missing.
func (m *Manager) canAdopt() bool {
	return m.cfg.Workloads == nil || m.admitter.podsSynced() && m.Missing() == ""
}

// Sweep is one pass of Run.
func (m *Manager) Sweep(ctx context.Context) {
	if m.prerequisites.lastProbeError() != nil {
		m.prerequisites.probeKernel()
	}
	m.cfg.RuleCache.StartSweep(m.listNamespaces())
	m.enforcer.sweep(ctx, m.strays.stateLost) // first, because the other steps can block on Envoy
	m.Replay(ctx)
	m.sweepOrphans(ctx)
	m.sweepRecords(ctx)
	m.files.sweepPins()
	m.listeners.retryUnconfirmedPorts(ctx)
	m.sweepWorkloads(ctx)
	m.strays.sweep(ctx)
	m.transitions.sweep(ctx)
	m.late.sweep()
	m.captures.sweep(ctx)
	if m.cfg.Outside != nil {
		m.problems.CheckCounting(m.table.snapshotPods(), m.cfg.Outside.FindProblem)
	}
}

// listNamespaces returns the paths of the network namespaces whose rules a sweep repairs.
func (m *Manager) listNamespaces() []string {
	paths := []string{rulecache.Node}
	for _, p := range m.table.listRunningPods() {
		paths = append(paths, p.Netns)
	}
	return paths
}

// sweepOrphans removes attachments whose netns is gone without a DEL. If the pod is also finished in the Kubernetes
// API, there is no doubt and the breaker does not apply. This is the case on a drained node.
func (m *Manager) sweepOrphans(ctx context.Context) {
	pods := m.Pods()
	var ended, doubtful []model.Pod
	for _, p := range pods {
		gone := m.cfg.Pins.Gone(p)
		m.table.mu.Lock()
		if a, ok := m.table.pods[p.Key]; ok {
			if gone {
				a.misses++
			} else {
				a.misses = 0
			}
			switch {
			case a.misses < orphanPasses:
			case a.endingState() == model.Finished:
				ended = append(ended, p)
			default:
				doubtful = append(doubtful, p)
			}
		}
		m.table.mu.Unlock()
	}
	forEach(ended, func(p model.Pod) { m.sweepPod(ctx, p, "the pod terminated and its network namespace is gone") })
	if tripsBreaker(len(doubtful), len(pods)-len(ended)) {
		m.log.Error("too many network namespaces are missing; removing no attachments",
			"gone", len(doubtful), "attached", len(pods)-len(ended), "dir", m.cfg.NetnsDir,
			"hint", "check that the pin directory is visible to the registrar")
		return
	}
	forEach(doubtful, func(p model.Pod) { m.sweepPod(ctx, p, "its network namespace is gone") })
}

// sweepRecords retries the removal of detached attachments' records, for example after the disk was full. The next
// start would otherwise load them as attached.
func (m *Manager) sweepRecords(ctx context.Context) {
	forEach(m.store.listUnremoved(), func(key model.AttachmentKey) {
		unlock, err := m.keys.lock(ctx, key)
		if err != nil {
			return
		}
		defer unlock()
		m.table.mu.Lock()
		_, again := m.table.pods[key]
		m.table.mu.Unlock()
		if again {
			return // the record belongs to the new attachment
		}
		if err := m.store.remove(key); err != nil {
			m.log.Error("cannot remove the record of a detached attachment; the next sweep tries again", "attachment", key.String(), "error", err)
		}
	})
}

func (m *Manager) sweepPod(ctx context.Context, p model.Pod, why string) {
	unlock, err := m.keys.lockToRemove(ctx, p.Key)
	if err != nil {
		return
	}
	defer unlock()
	if _, err := m.detachPod(ctx, p.Key, why, immediately); err != nil {
		m.log.Error("cannot remove the record of a swept attachment", "attachment", p.Key.String(), "error", err)
	}
	if err := m.cfg.Pins.RemoveNote(p.Key); err != nil {
		m.log.Warn("cannot remove the note of a swept attachment", "attachment", p.Key.String(), "error", err)
	}
}

// GC removes the attachments of network that the runtime no longer has, and returns them in key order. An attachment in
// the runtime's list stays. An attachment that is unlisted and whose netns is gone is removed. If only one of these
// conditions holds, or the list is empty and the netns is gone, it is removed unless that trips the breaker.
func (m *Manager) GC(ctx context.Context, network string, valid []model.AttachmentKey) ([]model.AttachmentKey, error) {
	keep := make(map[model.AttachmentKey]bool, len(valid))
	for _, k := range valid {
		keep[k] = true
	}
	var total, single int
	var stale []model.Pod
	for _, p := range m.Pods() {
		if p.Network != network {
			continue
		}
		total++
		unlisted, gone := len(valid) > 0 && !keep[p.Key], m.cfg.Pins.Gone(p)
		switch {
		case keep[p.Key], !unlisted && !gone:
			continue
		case unlisted != gone:
			single++
		}
		stale = append(stale, p)
	}
	if tripsBreaker(single, total) {
		return nil, &Error{Kind: Internal, Err: fmt.Errorf("GC of network %q refused: it would remove %d of %d attachments, and too many are not confirmed by both the runtime's list and a missing network namespace: call DEL for each deleted sandbox", network, len(stale), total)}
	}
	forEach(stale, func(p model.Pod) { m.sweepPod(ctx, p, "GC") })
	removed := make([]model.AttachmentKey, 0, len(stale))
	for _, p := range stale {
		removed = append(removed, p.Key)
	}
	slices.SortFunc(removed, model.AttachmentKey.Compare)
	return removed, nil
}

// sweepWorkloads compares the attachments with the pods in the Kubernetes API. An attachment whose pod no longer exists
// is treated as finished. A pod that should be meshed but is not, for example because it started while the plugin was
// not installed, is adopted.
func (m *Manager) sweepWorkloads(ctx context.Context) {
	if m.cfg.Workloads == nil {
		return
	}
	// Read the attachments first, so that the pod list is at least as recent.
	pods := m.Pods()
	workloads, ok := m.cfg.Workloads.Pods()
	if !ok {
		return
	}
	known := make(map[string]bool, len(workloads))
	for _, w := range workloads {
		known[w.ObjectUID] = true
	}
	m.problems.Retain(known)
	attached := map[string]bool{}
	for _, p := range pods {
		i := slices.IndexFunc(workloads, func(w model.Workload) bool { return isSamePod(w, p) })
		switch {
		case i >= 0:
			attached[workloads[i].ObjectUID] = true
			m.ports.checkAnnotations(p.Key)
		case p.UID != "" && !m.table.awaitsMirror(p):
			m.Observe(ctx, finishedWorkload(p))
		}
	}
	outside := slices.DeleteFunc(workloads, func(w model.Workload) bool { return attached[w.ObjectUID] || !m.missed.shouldBeMeshed(w) })
	m.missed.adoptAll(ctx, outside, m.adoptSandbox)
}
