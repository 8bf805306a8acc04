package attach

import (
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// podListeners has Envoy and the mesh DNS open a pod's listeners, confirms that they work, and watches the pod's listen
// table afterward.
type podListeners struct {
	table     *table
	keys      *keyLocks
	endpoints *endpointWriter

	mesh       Mesh
	identities Identities
	names      Names
	tap        Tap     // may be nil
	outside    Outside // may be nil
	readiness  Readiness
	rules      Rules
	log        *slog.Logger
	now        func() time.Time
	standalone bool

	// adding is held while a pod is read from the table and added to the mesh, so that an older state never overwrites
	// a newer one.
	adding sync.Mutex
	// hopsChanged wakes watchHops.
	hopsChanged chan struct{}
}

// registerPod brings the identity, the publisher, the mesh DNS and the listen table watch up to date with an
// attachment's pod. It runs for an ADD or adoption, after a restart, and when ports change. observe receives the states
// of the listen table, and is nil until Envoy has acknowledged the first listeners. watched reports whether the table
// can be read.
//
// An eviction does not wait for the attachment's lock. If one happens in the meantime, registerPod unregisters
// everything and fails.
func (l *podListeners) registerPod(ctx context.Context, a *attachment, observe func(PortState)) (watched bool, err error) {
	l.table.mu.Lock()
	pod, held := a.pod, a.heldIdentity
	l.table.mu.Unlock()
	change := held != pod.Identity
	if change {
		if err := l.identities.Ensure(ctx, pod.Identity); err != nil {
			return false, &Error{Kind: NotReady, Err: certificateError{err}}
		}
	}
	if l.tap != nil {
		l.tap.SetPod(pod, l.readyFor(pod.Key))
	}
	l.addToMesh(pod.Key)
	l.names.SetPod(pod)
	if observe != nil {
		if err := l.watchPorts(pod, observe); err != nil {
			l.log.Warn("cannot read the listen table of a pod", "attachment", pod.Key.String(), "pod", pod.Name, "error", err)
		} else {
			watched = true
		}
	}
	former, ok := l.table.holdIdentity(a, pod.Identity)
	if !ok {
		l.unregisterPod(pod.Key)
		if change {
			l.identities.Release(pod.Identity)
		}
		return false, newEvictedError(pod)
	}
	if change && former != (model.Identity{}) {
		l.identities.Release(former)
	}
	return watched, nil
}

// watchPorts restarts the watch of a pod's listen table with the pod's current ports.
func (l *podListeners) watchPorts(pod model.Pod, observe func(PortState)) error {
	l.readiness.Forget(pod.Key) // first, so that no change of its hops is lost
	if now, gone := l.table.lookup(pod.Key); gone == nil {
		pod = now
	}
	return l.readiness.Watch(pod, l.readyFor(pod.Key), observe)
}

// addToMesh passes the current state of a pod to the publisher, and to the counting of its outside calls.
func (l *podListeners) addToMesh(key model.AttachmentKey) {
	l.adding.Lock()
	defer l.adding.Unlock()
	if pod, gone := l.table.lookup(key); gone == nil {
		l.mesh.AddPod(pod)
		if l.outside != nil {
			l.outside.SetPod(pod)
		}
	}
}

// stopCounting ends the counting of a leaving pod's outside calls.
func (l *podListeners) stopCounting(key model.AttachmentKey) {
	if l.outside == nil {
		return
	}
	l.adding.Lock()
	l.adding.Unlock() //nolint:staticcheck // SA2001: waits for an addToMesh that still found the pod
	l.outside.RemovePod(key)
}

// unregisterPod undoes registerPod, except that it does not release the identity.
func (l *podListeners) unregisterPod(key model.AttachmentKey) {
	l.readiness.Forget(key)
	if l.tap != nil {
		l.tap.RemovePod(key)
	}
	l.stopCounting(key)
	l.names.RemovePod(key)
	l.mesh.RemovePod(key)
}

// observePorts stores a new state of a pod's listen table and publishes the change. Readiness never calls it
// concurrently for the same pod.
func (l *podListeners) observePorts(ctx context.Context, key model.AttachmentKey, s PortState) {
	l.table.mu.Lock()
	a, ok := l.table.pods[key]
	if !ok || a.phase == leaving {
		l.table.mu.Unlock()
		return
	}
	reported := slices.Equal(a.state.Misbound, s.Misbound)
	if a.endingState() == model.Terminating && !a.unread {
		// Keep the ports DRAINING until the DEL, even if the application closes them first. Publishing that would cost
		// one more write, and one more update on every node.
		all := slices.Concat(a.state.Listening, s.Listening)
		slices.Sort(all)
		s.Listening = slices.Compact(all)
		s.Closed = slices.DeleteFunc(slices.Clone(s.Closed), func(c netip.AddrPort) bool { return !slices.Contains(a.state.Closed, c) })
	}
	a.state, a.unread = s, false
	moved, redial := a.setHops(s.Hops)
	pod := a.pod
	l.table.mu.Unlock()
	if redial {
		l.applyHops(pod)
	}
	if moved {
		l.scheduleHopSave(key)
	}
	if !reported && len(s.Misbound) > 0 {
		l.log.Warn("port listens only on an address that the mesh does not dial", "pod", pod.Name, "attachment", key.String(), "ports", fmt.Sprint(s.Misbound),
			"hint", "bind the pod's address, 0.0.0.0 or ::")
	}
	l.endpoints.publish(ctx, key)
}

// confirm waits until the pod's listeners are listening and have their certificates. It starts the listen table watch.
func (l *podListeners) confirm(ctx context.Context, pod model.Pod) error {
	if err := l.awaitEnvoy(ctx, pod.Key, l.mesh.AwaitListeners); err != nil {
		return &Error{Kind: NotReady, Err: fmt.Errorf("the node's Envoy has not accepted the pod's listeners: %w", err)}
	}
	listening := make(chan struct{})
	var closed bool // only the callback uses it, and Watch never runs the callback concurrently
	var last PortState
	err := l.watchPorts(pod, func(s PortState) {
		l.observePorts(ctx, pod.Key, s)
		last = s
		if !closed && s.hasMeshListeners(pod) {
			closed = true
			close(listening)
		}
	})
	if err != nil {
		return &Error{Kind: NotReady, Err: fmt.Errorf("read the listen table of %s: %w", pod.Netns, err)}
	}
	if !l.pollUntil(ctx, pod.Key, listening) {
		l.readiness.Forget(pod.Key) // afterward the callback is not running, so last may be read
		return &Error{Kind: NotReady, Err: fmt.Errorf("the pod's listeners are acknowledged but not listening yet (%s): %w", last.describeMissing(pod), ctx.Err())}
	}
	if err := l.awaitEnvoy(ctx, pod.Key, l.mesh.AwaitSecrets); err != nil {
		return &Error{Kind: NotReady, Err: fmt.Errorf("the node's Envoy has not accepted the pod's certificates: %w", err)}
	}
	return nil
}

// listenPollInterval is how often an ADD reads its pod's listen table.
const listenPollInterval = 20 * time.Millisecond

// pollUntil reads the pod's listen table until done is closed, and returns false if ctx is canceled first.
// ADD does not rely on the watcher's poller, which can be later than ADD's timeout on a full, busy node.
func (l *podListeners) pollUntil(ctx context.Context, key model.AttachmentKey, done <-chan struct{}) bool {
	ticker := time.NewTicker(listenPollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return true
		case <-ctx.Done():
			return false
		case <-ticker.C:
			l.readiness.Kick(key)
		}
	}
}

// awaitEnvoy waits for an acknowledgment from Envoy. If Envoy exits in the meantime, it waits for the next Envoy. That
// Envoy may connect before Missing is called, so the first failure is always retried.
func (l *podListeners) awaitEnvoy(ctx context.Context, key model.AttachmentKey, proof func(context.Context, model.AttachmentKey) error) error {
	for again := false; ; again = true {
		err := proof(ctx, key)
		if err == nil || ctx.Err() != nil || again && l.mesh.Missing() == "" || l.mesh.AwaitReady(ctx) != nil {
			return err
		}
	}
}

// hasMeshListeners reports whether all mesh listeners that the pod needs are listening.
func (s PortState) hasMeshListeners(pod model.Pod) bool { return s.describeMissing(pod) == "" }

// describeMissing lists the mesh ports that are not listening yet.
func (s PortState) describeMissing(pod model.Pod) string {
	var out []string
	if len(pod.Ports) > 0 && !s.Inbound {
		out = append(out, strconv.Itoa(port.MeshInbound))
	}
	if !pod.Unnamed && !s.OutboundHTTP {
		out = append(out, strconv.Itoa(port.MeshHTTP))
	}
	if !pod.Unnamed && !s.OutboundTCP {
		out = append(out, strconv.Itoa(port.MeshTCP))
	}
	for _, n := range pod.Services.ListPorts() {
		if !slices.Contains(s.ServiceListeners, n) {
			out = append(out, strconv.Itoa(int(n)))
		}
	}
	return strings.Join(out, ", ")
}

// confirmPortsTimeout limits how long to wait for Envoy to acknowledge a running pod's new ports.
const confirmPortsTimeout = 5 * time.Second

// confirmPorts publishes the pod's new ports once Envoy has their chains.
func (l *podListeners) confirmPorts(work context.Context, pod model.Pod) {
	ctx, cancel := context.WithTimeout(work, confirmPortsTimeout)
	defer cancel()
	l.table.mu.Lock()
	var awaited []uint16
	if a, ok := l.table.pods[pod.Key]; ok {
		awaited = a.unconfirmed
	}
	l.table.mu.Unlock()
	err := l.mesh.AwaitListeners(ctx, pod.Key)
	if err == nil {
		err = l.mesh.AwaitSecrets(ctx, pod.Key)
	}
	if isRemovalPending(work) {
		return
	}
	if err != nil {
		l.log.Warn("Envoy has not confirmed a pod's new ports yet; the next sweep tries again", "attachment", pod.Key.String(), "pod", pod.Name, "error", err)
		return
	}
	l.table.mu.Lock()
	if a, ok := l.table.pods[pod.Key]; ok {
		a.unconfirmed = a.unconfirmed[len(awaited):] // newer ones are at the end
	}
	l.table.mu.Unlock()
	l.endpoints.publish(ctx, pod.Key)
}

// retryUnconfirmedPorts retries ports whose first confirmation failed. It skips pods whose ports are being changed.
func (l *podListeners) retryUnconfirmedPorts(ctx context.Context) {
	forEach(l.table.listRunningPods(), func(pod model.Pod) {
		if !l.table.hasUnconfirmedPorts(pod.Key) || l.keys.isBusy(pod.Key) {
			return
		}
		work, unlock, err := l.keys.lockYielding(ctx, pod.Key)
		if err != nil {
			return
		}
		defer unlock()
		l.confirmPorts(work, pod)
	})
}
