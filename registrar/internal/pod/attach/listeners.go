package attach

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/portolan-mesh/portolan/api/port"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// registerPod brings the identity, the publisher, the mesh DNS and the listen table watch up to date with an
// attachment's pod. It runs for an ADD or adoption, after a restart, and when ports change. observe receives the states
// of the listen table, and is nil until Envoy has acknowledged the first listeners. watched reports whether the table
// can be read.
//
// An eviction does not wait for the attachment's lock. If one happens in the meantime, registerPod unregisters
// everything and fails.
func (m *Manager) registerPod(ctx context.Context, a *attachment, observe func(PortState)) (watched bool, err error) {
	m.mu.Lock()
	pod, held := a.pod, a.heldIdentity
	m.mu.Unlock()
	change := held != pod.Identity
	if change {
		if err := m.cfg.Identities.Ensure(ctx, pod.Identity); err != nil {
			return false, &Error{Kind: NotReady, Err: fmt.Errorf("no certificate for %s: %w", pod.Identity.SPIFFE(), err)}
		}
	}
	m.addToMesh(pod.Key)
	m.cfg.Names.SetPod(pod)
	if observe != nil {
		if err := m.watchPorts(pod, observe); err != nil {
			m.log.Warn("cannot read the listen table of a pod", "attachment", pod.Key.String(), "pod", pod.Name, "error", err)
		} else {
			watched = true
		}
	}
	former, ok := m.holdIdentity(a, pod.Identity)
	if !ok {
		m.unregisterPod(pod.Key)
		if change {
			m.cfg.Identities.Release(pod.Identity)
		}
		return false, newEvictedError(pod)
	}
	if change && former != (model.Identity{}) {
		m.cfg.Identities.Release(former)
	}
	return watched, nil
}

// watchPorts restarts the watch of a pod's listen table with the pod's current ports.
func (m *Manager) watchPorts(pod model.Pod, observe func(PortState)) error {
	m.cfg.Readiness.Forget(pod.Key) // first, so that no change of its hops is lost
	if now, gone := m.Check(pod.Key); gone == nil {
		pod = now
	}
	return m.cfg.Readiness.Watch(pod, m.readyFor(pod.Key), observe)
}

// addToMesh passes the current state of a pod to the publisher.
func (m *Manager) addToMesh(key model.AttachmentKey) {
	m.adding.Lock()
	defer m.adding.Unlock()
	if pod, gone := m.Check(key); gone == nil {
		m.cfg.Mesh.AddPod(pod)
	}
}

// unregisterPod undoes registerPod, except that it does not release the identity.
func (m *Manager) unregisterPod(key model.AttachmentKey) {
	m.cfg.Readiness.Forget(key)
	m.cfg.Names.RemovePod(key)
	m.cfg.Mesh.RemovePod(key)
}

// observePorts stores a new state of a pod's listen table and publishes the change. Readiness never calls it
// concurrently for the same pod.
func (m *Manager) observePorts(ctx context.Context, key model.AttachmentKey, s PortState) {
	m.mu.Lock()
	a, ok := m.pods[key]
	if !ok || a.phase == leaving {
		m.mu.Unlock()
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
	m.mu.Unlock()
	if redial {
		m.applyHops(pod)
	}
	if moved {
		m.scheduleHopSave(key)
	}
	if !reported && len(s.Misbound) > 0 {
		m.log.Warn("port listens only on an address that the mesh does not dial", "pod", pod.Name, "attachment", key.String(), "ports", fmt.Sprint(s.Misbound),
			"hint", "bind the pod's address, 0.0.0.0 or ::")
	}
	m.publishEndpoint(ctx, key)
}

func (m *Manager) confirmListeners(ctx context.Context, pod model.Pod) error {
	if err := m.awaitEnvoy(ctx, pod.Key, m.cfg.Mesh.AwaitListeners); err != nil {
		return &Error{Kind: NotReady, Err: fmt.Errorf("the node's Envoy has not accepted the pod's listeners: %w", err)}
	}
	listening := make(chan struct{})
	var closed bool // only the callback uses it, and Watch never runs the callback concurrently
	var last PortState
	err := m.watchPorts(pod, func(s PortState) {
		m.observePorts(ctx, pod.Key, s)
		last = s
		if !closed && s.hasMeshListeners(pod) {
			closed = true
			close(listening)
		}
	})
	if err != nil {
		return &Error{Kind: NotReady, Err: fmt.Errorf("read the listen table of %s: %w", pod.Netns, err)}
	}
	if !m.pollUntil(ctx, pod.Key, listening) {
		m.cfg.Readiness.Forget(pod.Key) // afterward the callback is not running, so last may be read
		return &Error{Kind: NotReady, Err: fmt.Errorf("the pod's listeners are acknowledged but not listening yet (%s): %w", last.describeMissing(pod), ctx.Err())}
	}
	if err := m.awaitEnvoy(ctx, pod.Key, m.cfg.Mesh.AwaitSecrets); err != nil {
		return &Error{Kind: NotReady, Err: fmt.Errorf("the node's Envoy has not accepted the pod's certificates: %w", err)}
	}
	return nil
}

// listenPollInterval is how often an ADD reads its pod's listen table.
const listenPollInterval = 20 * time.Millisecond

// pollUntil reads the pod's listen table until done is closed, and returns false if ctx is canceled first.
// ADD does not rely on the watcher's poller, which can be later than ADD's timeout on a full, busy node.
func (m *Manager) pollUntil(ctx context.Context, key model.AttachmentKey, done <-chan struct{}) bool {
	ticker := time.NewTicker(listenPollInterval)
	defer ticker.Stop()
	for {
		select {
		case <-done:
			return true
		case <-ctx.Done():
			return false
		case <-ticker.C:
			m.cfg.Readiness.Kick(key)
		}
	}
}

// awaitEnvoy waits for an acknowledgment from Envoy. If Envoy exits in the meantime, it waits for the next Envoy. That
// Envoy may connect before Missing is called, so the first failure is always retried.
func (m *Manager) awaitEnvoy(ctx context.Context, key model.AttachmentKey, proof func(context.Context, model.AttachmentKey) error) error {
	for again := false; ; again = true {
		err := proof(ctx, key)
		if err == nil || ctx.Err() != nil || again && m.cfg.Mesh.Missing() == "" || m.cfg.Mesh.AwaitReady(ctx) != nil {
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
	for _, n := range port.Services() {
		if pod.Services.HasListeners() && !slices.Contains(s.ServiceListeners, n) {
			out = append(out, strconv.Itoa(int(n)))
		}
	}
	return strings.Join(out, ", ")
}

// confirmPortsTimeout limits how long to wait for Envoy to acknowledge a running pod's new ports.
const confirmPortsTimeout = 5 * time.Second

// confirmPorts publishes the pod's new ports once Envoy has their chains.
func (m *Manager) confirmPorts(work context.Context, pod model.Pod) {
	ctx, cancel := context.WithTimeout(work, confirmPortsTimeout)
	defer cancel()
	m.mu.Lock()
	var awaited []uint16
	if a, ok := m.pods[pod.Key]; ok {
		awaited = a.unconfirmed
	}
	m.mu.Unlock()
	err := m.cfg.Mesh.AwaitListeners(ctx, pod.Key)
	if err == nil {
		err = m.cfg.Mesh.AwaitSecrets(ctx, pod.Key)
	}
	if isRemovalPending(work) {
		return
	}
	if err != nil {
		m.log.Warn("Envoy has not confirmed a pod's new ports yet; the next sweep tries again", "attachment", pod.Key.String(), "pod", pod.Name, "error", err)
		return
	}
	m.mu.Lock()
	if a, ok := m.pods[pod.Key]; ok {
		a.unconfirmed = a.unconfirmed[len(awaited):] // newer ones are at the end
	}
	m.mu.Unlock()
	m.publishEndpoint(ctx, pod.Key)
}

// retryUnconfirmedPorts retries ports whose first confirmation failed. It skips pods whose ports are being changed.
func (m *Manager) retryUnconfirmedPorts(ctx context.Context) {
	forEach(m.listRunningPods(), func(pod model.Pod) {
		if !m.hasUnconfirmedPorts(pod.Key) || m.keys.isBusy(pod.Key) {
			return
		}
		work, unlock, err := m.keys.lockYielding(ctx, pod.Key)
		if err != nil {
			return
		}
		defer unlock()
		m.confirmPorts(work, pod)
	})
}
