package attach

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// setHops records the addresses on which the pod's applications are dialed. It reports whether they changed, and
// whether Envoy needs an update. A port that switches to loopback must get no requests until Envoy dials it there,
// unless the pod was stored without hops, so that Envoy already dials loopback. The caller holds table.mu.
func (a *attachment) setHops(hops map[uint16]model.Hop) (changed, redial bool) {
	inherited := a.pod.Hops == nil
	if !inherited && maps.Equal(a.pod.Hops, hops) {
		return false, false
	}
	for port, hop := range hops {
		onLoopback := hop == model.HopLoopback
		if onLoopback == (a.pod.Hops[port] == model.HopLoopback) {
			continue
		}
		redial = true
		if onLoopback && !inherited {
			a.unconfirmed = slices.Concat(a.unconfirmed, []uint16{port})
		}
	}
	a.pod.Hops = hops
	return true, redial
}

// applyHops sends the pod's current hops to Envoy. To dial loopback in an IP family in which the pod has no address,
// Envoy needs a substitute source address.
func (l *podListeners) applyHops(pod model.Pod) {
	substitutes := model.Substitutes(pod.Own())
	if len(substitutes) > 0 && slices.Contains(slices.Collect(maps.Values(pod.Hops)), model.HopLoopback) {
		if err := l.rules.AddSources(pod, substitutes); err != nil {
			l.log.Warn("cannot add source addresses; applications on loopback may be unreachable", "pod", pod.Name, "attachment", pod.Key.String(), "error", err)
		}
	}
	l.addToMesh(pod.Key)
}

// readyFor returns a function that tells the Readiness watch how long a pod has been Ready. It returns nil in
// standalone mode.
func (l *podListeners) readyFor(key model.AttachmentKey) func() time.Duration {
	if l.standalone {
		return nil
	}
	return func() time.Duration {
		l.table.mu.Lock()
		defer l.table.mu.Unlock()
		a, ok := l.table.pods[key]
		if !ok || a.workload == nil || a.portHealth() != model.Healthy {
			return 0
		}
		return l.now().Sub(a.readySince)
	}
}

// scheduleHopSave asks watchHops to store the pod's hops and confirm its ports. It does not block. Call it only after
// the publisher has the change, or Envoy's acknowledgment would be for the previous state.
func (l *podListeners) scheduleHopSave(key model.AttachmentKey) {
	l.table.mu.Lock()
	if a, ok := l.table.pods[key]; ok {
		a.unsaved = true
	}
	l.table.mu.Unlock()
	select {
	case l.hopsChanged <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// watchHops stores changed hops, and publishes their ports once Envoy uses the new hops, until ctx is canceled.
func (l *podListeners) watchHops(ctx context.Context) {
	var work sync.WaitGroup
	defer work.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.hopsChanged:
		}
		for _, key := range l.takeUnsaved() {
			work.Go(func() { l.storeAndConfirmHops(ctx, key) })
		}
	}
}

// takeUnsaved returns the attachments whose hops are not stored, and clears their unsaved flags.
func (l *podListeners) takeUnsaved() []model.AttachmentKey {
	l.table.mu.Lock()
	defer l.table.mu.Unlock()
	var out []model.AttachmentKey
	for key, a := range l.table.pods {
		if a.unsaved {
			a.unsaved = false
			out = append(out, key)
		}
	}
	return out
}

// storeAndConfirmHops does the work of watchHops for one attachment. It waits for the attachment's lock.
func (l *podListeners) storeAndConfirmHops(ctx context.Context, key model.AttachmentKey) {
	ctx, unlock, err := l.keys.lockYielding(ctx, key)
	if err != nil {
		return
	}
	defer unlock()
	pod, gone := l.table.lookup(key)
	if gone != nil {
		return
	}
	if err := l.table.storeAgain(pod); err != nil {
		l.log.Error("cannot store a pod's dial addresses; the next start decides them again", "attachment", key.String(), "error", err)
	}
	if l.table.hasUnconfirmedPorts(key) {
		l.confirmPorts(ctx, pod)
	}
}
