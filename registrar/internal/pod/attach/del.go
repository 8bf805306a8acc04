package attach

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Del detaches a pod. It withdraws the endpoint first, and removes the capture and the listeners once the connections
// have drained. uncaptured is true if it removed the capture, or left it to another interface of the pod. For an
// unknown attachment, Del succeeds and leaves the capture in place.
func (m *Manager) Del(ctx context.Context, key model.AttachmentKey) (uncaptured bool, err error) {
	unlock, err := m.keys.lockToRemove(ctx, key)
	if err != nil {
		return false, err
	}
	defer unlock()
	// Mark even an unknown attachment, because its note and pin exist until the plugin gets our response.
	m.table.markDetached(key)
	return m.detachPod(ctx, key, "DEL", afterDrain)
}

// detachMode says whether callers of a pod get time to finish.
type detachMode uint8

const (
	// afterDrain waits up to DrainWait until this node's Envoy no longer uses the pod.
	afterDrain detachMode = iota
	// immediately is for pods that are already gone.
	immediately
)

// detachPod tears down one attachment and removes its record. With afterDrain it also removes the capture. The capture
// covers the whole network namespace, so it stays while another interface of the pod is attached, as do the connections
// to that interface's addresses. The caller holds the key's lock, or knows that nothing else works on the key.
func (m *Manager) detachPod(ctx context.Context, key model.AttachmentKey, why string, how detachMode) (uncaptured bool, err error) {
	m.table.mu.Lock()
	a, ok := m.table.pods[key]
	if !ok || a.phase == leaving {
		m.table.mu.Unlock()
		return false, nil
	}
	pod, former := a.pod, a.phase
	a.phase = leaving
	shared := m.table.sharesNetns(key)
	m.table.mu.Unlock()

	// The namespace keeps the pod's IP, which the next pod may get. Closing a socket after the rules' removal would block.
	m.cfg.RuleCache.Release(pod.Netns)
	m.endpoints.withdraw(ctx, pod)
	idle := !pod.HasRecord()
	if how == afterDrain && !idle {
		if idle, err = m.drainPod(ctx, pod); err != nil {
			m.table.mu.Lock()
			defer m.table.mu.Unlock()
			a.phase = former
			return false, err
		}
	}
	// Remove the record concurrently, because that may wait for the disk. If this process dies before the rest is done,
	// the plugin cleans up as it does for an unattached pod.
	erased := make(chan error, 1)
	go func() { erased <- m.store.remove(key) }()
	m.listeners.stopCounting(key) // before the pod's tables are removed
	m.resetOutbound(pod)
	if how == afterDrain && !shared {
		m.filters.release(pod)
		// Remove the capture before the mesh DNS releases the namespace. Otherwise each would wait for the other's
		// kernel grace period.
		if err := m.cfg.Rules.Remove(pod); err != nil {
			m.log.Warn("cannot remove a pod's capture; leaving it to the plugin", "attachment", key.String(), "error", err)
		} else {
			uncaptured = true
		}
	}
	m.releasePod(ctx, pod, why)
	if !idle {
		// The runtime removes the pod's interface next. Without a reset, callers would keep sending into dead
		// connections.
		if err := m.cfg.Connections.Disconnect(pod); err != nil {
			m.log.Debug("cannot reset connections to a removed pod", "attachment", pod.Key.String(), "error", err)
		}
	}
	err = <-erased
	m.dropAttachment(key)
	return uncaptured || shared, err
}

// resetOutbound closes the connections that Envoy has opened in the pod while the pod still has its interface and its rules.
// Otherwise servers would keep the idle ones, and the application's last bytes would leave the pod in plaintext,
// because Envoy connects to it from the caller's address.
func (m *Manager) resetOutbound(pod model.Pod) {
	if err := m.cfg.Connections.DisconnectOutbound(pod); err != nil {
		m.log.Debug("cannot reset connections from a removed pod", "attachment", pod.Key.String(), "error", err)
	}
}

// envoyConnectTimeout limits how long a DEL waits for this node's Envoy to connect. Envoy reconnects to a restarted
// registrar within a second or two.
const envoyConnectTimeout = 2 * time.Second

// drainPod waits until this node's Envoy no longer uses the endpoint, and then until the requests in flight have
// finished, for at most DrainWait. After an Envoy loses an endpoint, it closes each connection to it after the last
// response. New connections are refused, so that their callers try another pod.
//
// drainPod reports whether all connections are closed. It fails if this process stops first. The next process then
// finds the attachment stored and detaches it.
func (m *Manager) drainPod(ctx context.Context, pod model.Pod) (idle bool, err error) {
	ctx, cancel := m.tasks.cancelOnStop(ctx)
	defer cancel()
	refused := make(chan struct{})
	go func() {
		defer close(refused)
		if err := m.cfg.Connections.Refuse(pod); err != nil {
			m.log.Warn("cannot refuse new connections to a terminating pod", "attachment", pod.Key.String(), "error", err)
		}
	}()
	if m.cfg.DrainWait > 0 && m.cfg.Mesh.Missing() != "" {
		if connected, err := m.cfg.Connections.Connected(pod); connected && err == nil {
			waiting, stop := context.WithTimeout(ctx, envoyConnectTimeout)
			_ = m.cfg.Mesh.AwaitReady(waiting) // if Envoy does not connect, callers are reset
			stop()
		}
	}
	bounded, stop := context.WithTimeout(ctx, m.cfg.DrainWait)
	defer stop()
	if err := m.cfg.Mesh.AwaitWithdrawn(bounded, pod.Service, pod.Key.String()); err != nil {
		m.log.Debug("endpoint withdrawn without Envoy's acknowledgment", "attachment", pod.Key.String(), "error", err)
	}
	<-refused
	idle, err = m.cfg.Connections.AwaitIdle(bounded, pod)
	if !idle && errors.Is(context.Cause(ctx), errStopping) {
		return false, &Error{Kind: NotReady, Err: fmt.Errorf("attachment %s has open connections, so the next registrar will delete it: %w", pod.Key, errStopping)}
	}
	if !idle || err != nil {
		m.log.Debug("detaching a pod with open connections", "attachment", pod.Key.String(), "error", err)
	}
	return idle, nil
}

// releasePod unregisters the pod, and withdraws its record if it is still published. A stored pod that this process
// never registered releases no identity, because its reference was never counted and another pod may share the
// identity.
func (m *Manager) releasePod(ctx context.Context, pod model.Pod, why string) {
	m.table.mu.Lock()
	published, registered := false, false
	var held model.Identity
	if a, ok := m.table.pods[pod.Key]; ok {
		a.phase = leaving
		published, registered, held = a.generation > 0, a.isRegistered(), a.heldIdentity
		a.heldIdentity = model.Identity{} // an ADD that is evicted while it runs is torn down twice, but must release only once
	}
	m.table.mu.Unlock()
	if registered {
		m.cfg.Readiness.Forget(pod.Key)
	}
	if published {
		m.endpoints.withdraw(ctx, pod)
	}
	if registered {
		m.listeners.unregisterPod(pod.Key)
		m.cfg.Identities.Release(held)
	}
	m.metrics.detached.Inc()
	m.log.Info("detached", "attachment", pod.Key.String(), "pod", pod.Name, "service", pod.Service.String(), "why", why)
}
