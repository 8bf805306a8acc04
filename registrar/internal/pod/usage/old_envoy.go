package usage

import (
	"context"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/portolan-mesh/portolan/plugins/connection"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// oldInterval is the time between two checks of the old Envoys. A pod at its limit waits that long for the room of a
// connection that has closed in one of them.
const oldInterval = 250 * time.Millisecond

// OldEnvoys reads the Envoys that have been replaced, by their admin socket.
type OldEnvoys interface {
	List() []string
	// ReadHeap returns a Limit of 0 for an Envoy without one.
	ReadHeap(ctx context.Context, admin string) (model.Heap, error)
	// ListSockets returns a test for whether a connection is one of those that the Envoy has now.
	ListSockets(ctx context.Context, admin string) (func(connection.Open) bool, error)
}

// Held counts a pod's outbound connections in old Envoys, by the port of the listener.
type Held map[uint16]uint32

// oldEnvoy has its own heap, and counts only its own connections toward a pod's limit.
type oldEnvoy struct {
	// owns is nil until its sockets have been listed. It accepts no more, so one list is enough.
	owns  func(connection.Open) bool
	guard guard
	// listed is the time of the last attempt to list them, and nextHeap is when its heap is due.
	listed, nextHeap time.Time
}

// oldWatcher applies the limits to the connections in old Envoys. Only isOld is safe for concurrent use.
type oldWatcher struct {
	cfg    *Config
	envoys map[string]*oldEnvoy
	owners atomic.Pointer[[]func(connection.Open) bool]
	// held is by attachment ID. The pods in crowded are near their limit, so they are counted more often than all pods.
	held    map[string]Held
	crowded []model.Pod
	counted time.Time
}

// isOld reports whether an old Envoy has the connection.
func (w *oldWatcher) isOld(c connection.Open) bool {
	owners := w.owners.Load()
	return owners != nil && slices.ContainsFunc(*owners, func(owns func(connection.Open) bool) bool { return owns(c) })
}

// update returns the findings about the heaps of the old Envoys.
func (w *oldWatcher) update(ctx context.Context, now time.Time) (findings []Finding) {
	isChanged := w.followEnvoys(ctx, now)
	w.updateHeld(isChanged, now)
	for _, admin := range slices.Sorted(maps.Keys(w.envoys)) {
		e := w.envoys[admin]
		if e.owns != nil && !now.Before(e.nextHeap) {
			e.nextHeap = now.Add(w.checkHeap(ctx, admin, now))
		}
		findings = append(findings, e.guard.listFindings()...)
	}
	return findings
}

// followEnvoys reports whether the result of isOld has changed.
func (w *oldWatcher) followEnvoys(ctx context.Context, now time.Time) (isChanged bool) {
	running := w.cfg.OldEnvoys.List()
	maps.DeleteFunc(w.envoys, func(admin string, _ *oldEnvoy) bool {
		hasExited := !slices.Contains(running, admin)
		isChanged = isChanged || hasExited
		return hasExited
	})
	var owners []func(connection.Open) bool
	for _, admin := range running {
		if w.envoys[admin] == nil {
			w.envoys[admin] = &oldEnvoy{}
		}
		e := w.envoys[admin]
		if e.owns == nil && now.Sub(e.listed) >= time.Second {
			e.listed = now
			isChanged = w.listSockets(ctx, admin) || isChanged
		}
		if e.owns != nil {
			owners = append(owners, e.owns)
		}
	}
	w.owners.Store(&owners)
	return isChanged
}

// listSockets reports whether it has learned an Envoy's sockets.
func (w *oldWatcher) listSockets(ctx context.Context, admin string) bool {
	ctx, cancel := context.WithTimeout(ctx, heapTimeout)
	defer cancel()
	owns, err := w.cfg.OldEnvoys.ListSockets(ctx, admin)
	if err != nil { // status reports it
		w.cfg.Log.Debug("cannot list an old Envoy's connections", "envoy", admin, "error", err)
		return false
	}
	w.envoys[admin].owns = owns
	w.envoys[admin].guard = guard{cfg: w.cfg.selectSockets(owns), offenders: map[holderKey]*offender{}, isOld: true}
	return true
}

// checkHeap returns the time until the next check of an old Envoy's heap.
func (w *oldWatcher) checkHeap(ctx context.Context, admin string, now time.Time) time.Duration {
	ctx, cancel := context.WithTimeout(ctx, heapTimeout)
	defer cancel()
	heap, err := w.cfg.OldEnvoys.ReadHeap(ctx, admin)
	if err != nil || heap.Limit == 0 { // status reports an Envoy that does not respond
		return maxHeapInterval
	}
	w.envoys[admin].guard.update(heap, now)
	return chooseHeapInterval(heap)
}

// updateHeld counts the pods' connections in old Envoys, and passes a change to SetHeld.
func (w *oldWatcher) updateHeld(countsAll bool, now time.Time) {
	held, pods := map[string]Held{}, w.crowded
	switch {
	case len(w.envoys) == 0:
		pods = nil
	case countsAll || now.Sub(w.counted) >= surveyInterval:
		pods, w.counted = w.cfg.ListPods(), now
	default:
		maps.Copy(held, w.held)
	}
	w.crowded = nil
	for _, s := range w.cfg.takeCensusOf(pods) {
		id, byPort := s.pod.Key.String(), Held{}
		for _, c := range s.outbound {
			if w.isOld(c.Open) {
				byPort[c.Local.Port()]++
			}
		}
		if delete(held, id); len(byPort) == 0 {
			continue
		}
		if held[id] = byPort; 2*s.fullest >= int(s.pod.ConnectionLimit()) {
			w.crowded = append(w.crowded, s.pod)
		}
	}
	if maps.EqualFunc(held, w.held, maps.Equal) {
		return
	}
	w.held = held
	if err := w.cfg.SetHeld(held); err != nil {
		w.cfg.Log.Error("cannot set the pods' connection limits", "error", err)
	}
}
