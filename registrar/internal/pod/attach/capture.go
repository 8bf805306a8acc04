package attach

import (
	"context"
	"errors"
	"hash/crc32"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// Reading a pod's sets takes about 7 µs per element. If the sets of all pods together have more than maxSweptElements,
// a sweep reads each pod's sets only once in setReadPasses passes. With 110 pods and 10,000 ports, a sweep then takes
// 0.4 s of CPU time instead of 6 s.
const (
	maxSweptElements = 10_000
	setReadPasses    = 30
)

// tcpPortSource is the part of Mesh that a captureWriter needs.
type tcpPortSource interface {
	TCPPorts() []model.TCPPort
	IsPortMapReady() bool
}

// captureWriter repairs the captures of attached pods, and keeps their TCP ports up to date.
type captureWriter struct {
	table   *table
	keys    *keyLocks
	markers *markerWriter
	mesh    tcpPortSource
	rules   Rules
	log     *slog.Logger
	tasks   *backgroundTasks

	// programming is held while a pod's TCP ports are read from the mesh and set, so that an older list never
	// overwrites a newer one. It guards portPlan.
	programming sync.Mutex
	portPlan    portPlan
	// repairPasses counts the calls of sweep. missedTurn marks the pods that were busy when the last call should have
	// read their sets. Only sweep uses both.
	repairPasses uint32
	missedTurn   map[model.AttachmentKey]bool
}

// sweep reprograms captures that another process flushed. It skips pods that are being changed, because their
// new listeners may not be open yet.
func (w *captureWriter) sweep(ctx context.Context) {
	w.repairPasses++
	pods, missedTurn := w.table.listRunningPods(), w.missedTurn
	w.missedTurn = map[model.AttachmentKey]bool{}
	for _, p := range pods {
		// The turn depends on the key, so that other pods' arrivals and departures cannot postpone it.
		hasTurn := missedTurn[p.Key] || crc32.ChecksumIEEE([]byte(p.Key.String()))%setReadPasses == w.repairPasses%setReadPasses
		if w.keys.isBusy(p.Key) {
			w.missedTurn[p.Key] = hasTurn
			continue
		}
		unlock, err := w.keys.lock(ctx, p.Key)
		if err != nil {
			return
		}
		repaired, err := w.verify(p.Key, func(elements int) bool { return !hasTurn && elements*len(pods) > maxSweptElements })
		if err == nil {
			err = w.updateSets(p) // the pod may have missed a change
		}
		unlock()
		switch {
		case err != nil:
			w.log.Warn("cannot verify the capture of a pod", "attachment", p.Key.String(), "pod", p.Name, "error", err)
		case repaired:
			w.log.Warn("repaired incomplete capture", "attachment", p.Key.String(), "pod", p.Name)
		}
	}
}

// ensure verifies a pod's whole capture and repairs it. The caller holds the key's lock.
func (w *captureWriter) ensure(key model.AttachmentKey) (repaired bool, err error) {
	return w.verify(key, func(int) bool { return false })
}

// verify is like ensure. skipSets receives the number of elements that the pod's sets should have, and
// returns whether to leave them unread.
func (w *captureWriter) verify(key model.AttachmentKey, skipSets func(elements int) bool) (repaired bool, err error) {
	w.programming.Lock()
	defer w.programming.Unlock()
	p, gone := w.table.lookup(key)
	if gone != nil {
		return false, nil // the pod was deleted in the meantime
	}
	want, have := w.chooseTCPCapture(key), w.lookupCaptured(key)
	want.SkipSets = skipSets(len(want.Ports))
	// The marker rules come first, because the capture would redirect Envoy's own connections without them.
	markerRepaired, markerErr := w.markers.ensureRules(p)
	if markerErr != nil && p.Services.State == model.ServicesOn && w.markers.mode.DialsTarget() {
		return false, markerErr
	}
	repaired, err = w.rules.Ensure(p, want)
	switch {
	case err != nil && have != nil:
		w.setCaptured(key, model.TCPCapture{Mapped: have.Mapped})
	case err == nil && (repaired || have == nil || have.Mapped != want.Mapped):
		// A verification tolerates additional open ports, so the next change reads the elements from the kernel.
		w.setCaptured(key, model.TCPCapture{Mapped: want.Mapped})
	}
	return repaired || markerRepaired, errors.Join(markerErr, err)
}

// chooseTCPCapture returns how a pod's capture should recognize TCP ports now.
func (w *captureWriter) chooseTCPCapture(key model.AttachmentKey) model.TCPCapture {
	w.table.mu.Lock()
	a, ok := w.table.pods[key]
	hasPorts, needsSets := ok && !a.pod.Unnamed, ok && a.needsSets
	w.table.mu.Unlock()
	switch {
	case !hasPorts:
		return model.TCPCapture{}
	case !needsSets && w.mesh.IsPortMapReady():
		return model.TCPCapture{Mapped: true}
	}
	return model.TCPCapture{Ports: w.mesh.TCPPorts()}
}

// lookupTCPCapture implements Manager.TCPCapture.
func (w *captureWriter) lookupTCPCapture(key model.AttachmentKey) model.TCPCapture {
	switch have := w.lookupCaptured(key); {
	case have == nil:
		return w.chooseTCPCapture(key)
	case !have.Mapped && have.Ports == nil:
		return model.TCPCapture{Ports: w.chooseTCPCapture(key).Ports}
	default:
		return *have
	}
}

// countPodsWithSets returns the number of pods that hold the TCP ports in their own sets.
func (w *captureWriter) countPodsWithSets() (count int) {
	w.table.mu.Lock()
	defer w.table.mu.Unlock()
	for _, a := range w.table.pods {
		if !a.pod.Unnamed && a.captured != nil && !a.captured.Mapped {
			count++
		}
	}
	return count
}

// lookupCaptured returns attachment.captured, which is immutable.
func (w *captureWriter) lookupCaptured(key model.AttachmentKey) *model.TCPCapture {
	w.table.mu.Lock()
	defer w.table.mu.Unlock()
	if a, ok := w.table.pods[key]; ok {
		return a.captured
	}
	return nil
}

func (w *captureWriter) setCaptured(key model.AttachmentKey, tcp model.TCPCapture) {
	w.table.mu.Lock()
	defer w.table.mu.Unlock()
	if a, ok := w.table.pods[key]; ok {
		a.captured = &tcp
	}
}

// syncAll implements Manager.SyncTCPPorts.
func (w *captureWriter) syncAll() {
	w.tasks.run(func() {
		for _, p := range w.table.listRunningPods() {
			w.trySyncTCPPorts(p.Key, syncTries)
		}
	})
}

// applyPendingPorts implements Manager.ApplyPendingPorts.
func (w *captureWriter) applyPendingPorts(ctx context.Context, key model.AttachmentKey, portMapUsable bool) {
	w.table.mu.Lock()
	a, ok := w.table.pods[key]
	if ok = ok && a.phase == attached && a.isRegistered(); ok {
		a.needsSets = !portMapUsable
	}
	w.table.mu.Unlock()
	if ok && w.syncTCPPorts(key, func() (func(), error) { return w.keys.lock(ctx, key) }) != nil {
		w.trySyncTCPPorts(key, syncTries) //nolint:contextcheck // the retries outlive CHECK
	}
}

// The plugin programs a pod's capture while ADD waits for Envoy, and may finish later than ADD. Setting the ports is
// therefore retried up to syncTries times.
const (
	syncRetryDelay = 50 * time.Millisecond
	syncTries      = 40
)

var (
	errBusy        = errors.New("the attachment is being changed")
	errPortMapLost = errors.New("the port map failed while the pod was moved to it")
)

func (w *captureWriter) trySyncTCPPorts(key model.AttachmentKey, tries int) {
	if w.tasks.isStopping() {
		return // the next registrar sets them
	}
	err := w.syncTCPPorts(key, func() (func(), error) {
		if w.keys.isBusy(key) {
			return nil, errBusy
		}
		ctx, cancel := context.WithTimeout(context.Background(), syncRetryDelay)
		defer cancel()
		return w.keys.lock(ctx, key)
	})
	if err == nil {
		return
	}
	p, gone := w.table.lookup(key)
	switch {
	case gone != nil:
	case tries > 0:
		w.tasks.start(context.Background(), func(ctx context.Context) {
			if sleep.For(ctx, syncRetryDelay) {
				w.trySyncTCPPorts(key, tries-1) //nolint:contextcheck // it checks for the stop itself
			}
		})
	default:
		w.log.Warn("cannot set the TCP ports of a pod's capture; the next sweep tries again", "attachment", key.String(), "pod", p.Name, "error", err)
	}
}

// syncTCPPorts updates one pod. If the pod may have to switch between its sets and the port map, it replaces the pod's
// rules, for which it calls lock to acquire the key's lock.
func (w *captureWriter) syncTCPPorts(key model.AttachmentKey, lock func() (unlock func(), err error)) error {
	p, gone := w.table.lookup(key)
	if gone != nil || p.Unnamed {
		return nil // a deleted pod needs no ports
	}
	if have := w.lookupCaptured(key); have == nil || have.Mapped != w.chooseTCPCapture(key).Mapped {
		unlock, err := lock()
		if err != nil {
			return err
		}
		defer unlock()
		// updateSets reads the sets, unless they should be empty.
		if _, err := w.verify(key, func(elements int) bool { return elements > 0 }); err != nil {
			return err
		}
	}
	return w.updateSets(p)
}

// portPlan is the latest change of a pod's sets. Most pods need the same change, so it is computed only once. With 110
// pods and 10,000 ports, a change takes 40 ms of CPU time instead of 500 ms.
type portPlan struct {
	known, ports []model.TCPPort
	apply        func(model.Pod) error
}

// updateSets sets the elements of a pod's sets, unless the pod uses the port map.
func (w *captureWriter) updateSets(p model.Pod) error {
	if have := w.lookupCaptured(p.Key); p.Unnamed || have == nil || have.Mapped && w.mesh.IsPortMapReady() {
		return nil // without waiting for a sweep, which holds programming
	}
	w.programming.Lock()
	defer w.programming.Unlock()
	have := w.lookupCaptured(p.Key)
	switch {
	case have != nil && have.Mapped && !w.mesh.IsPortMapReady():
		return errPortMapLost
	case have == nil || have.Mapped:
		return nil
	}
	ports := w.mesh.TCPPorts()
	if isSameList(have.Ports, ports) {
		return nil
	}
	plan := &w.portPlan
	if plan.apply == nil || !isSameList(plan.known, have.Ports) || !isSameList(plan.ports, ports) {
		*plan = portPlan{known: have.Ports, ports: ports, apply: w.rules.PlanTCPPorts(have.Ports, ports)}
	}
	err := plan.apply(p)
	if err != nil {
		ports = nil
	}
	w.setCaptured(p.Key, model.TCPCapture{Ports: ports})
	return err
}

// isSameList is like slices.Equal, but an unknown (nil) list differs from an empty list.
func isSameList(a, b []model.TCPPort) bool { return (a == nil) == (b == nil) && slices.Equal(a, b) }
