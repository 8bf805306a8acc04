package attach

import (
	"context"
	"errors"
	"hash/crc32"
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// Reading a pod's sets takes about 7 µs per element. If the sets of all pods together have more than maxSweptElements,
// a sweep reads each pod's sets only once in setReadPasses passes.
const (
	maxSweptElements = 10_000
	setReadPasses    = 30
)

// repairCaptures reprograms captures that another process flushed. It skips pods that are being changed, because their
// new listeners may not be open yet.
func (m *Manager) repairCaptures(ctx context.Context) {
	m.repairPasses++
	pods, missedTurn := m.listRunningPods(), m.missedTurn
	m.missedTurn = map[model.AttachmentKey]bool{}
	for _, p := range pods {
		// The turn depends on the key, so that other pods' arrivals and departures cannot postpone it.
		hasTurn := missedTurn[p.Key] || crc32.ChecksumIEEE([]byte(p.Key.String()))%setReadPasses == m.repairPasses%setReadPasses
		if m.keys.isBusy(p.Key) {
			m.missedTurn[p.Key] = hasTurn
			continue
		}
		unlock, err := m.keys.lock(ctx, p.Key)
		if err != nil {
			return
		}
		repaired, err := m.verifyCapture(p.Key, func(elements int) bool { return !hasTurn && elements*len(pods) > maxSweptElements })
		if err == nil {
			err = m.updateSets(p) // the pod may have missed a change
		}
		unlock()
		switch {
		case err != nil:
			m.log.Warn("cannot verify the capture of a pod", "attachment", p.Key.String(), "pod", p.Name, "error", err)
		case repaired:
			m.log.Warn("repaired incomplete capture", "attachment", p.Key.String(), "pod", p.Name)
		}
	}
}

// ensureCapture verifies a pod's whole capture and repairs it. The caller holds the key's lock.
func (m *Manager) ensureCapture(key model.AttachmentKey) (repaired bool, err error) {
	return m.verifyCapture(key, func(int) bool { return false })
}

// verifyCapture is like ensureCapture. skipSets receives the number of elements that the pod's sets should have, and
// returns whether to leave them unread.
func (m *Manager) verifyCapture(key model.AttachmentKey, skipSets func(elements int) bool) (repaired bool, err error) {
	m.programming.Lock()
	defer m.programming.Unlock()
	p, gone := m.Check(key)
	if gone != nil {
		return false, nil // the pod was deleted in the meantime
	}
	want, have := m.chooseTCPCapture(key), m.lookupCaptured(key)
	want.SkipSets = skipSets(len(want.Ports))
	repaired, err = m.cfg.Rules.Ensure(p, want)
	switch {
	case err != nil && have != nil:
		m.setCaptured(key, model.TCPCapture{Mapped: have.Mapped})
	case err == nil && (repaired || have == nil || have.Mapped != want.Mapped):
		// A verification tolerates additional open ports, so the next change reads the elements from the kernel.
		m.setCaptured(key, model.TCPCapture{Mapped: want.Mapped})
	}
	return repaired, err
}

// chooseTCPCapture returns how a pod's capture should recognize TCP ports now.
func (m *Manager) chooseTCPCapture(key model.AttachmentKey) model.TCPCapture {
	m.mu.Lock()
	a, ok := m.pods[key]
	hasPorts, needsSets := ok && !a.pod.Unnamed, ok && a.needsSets
	m.mu.Unlock()
	switch {
	case !hasPorts:
		return model.TCPCapture{}
	case !needsSets && m.cfg.Mesh.IsPortMapReady():
		return model.TCPCapture{Mapped: true}
	}
	return model.TCPCapture{Ports: m.cfg.Mesh.TCPPorts()}
}

// TCPCapture returns how a pod's capture recognizes TCP ports. During an ADD, this is what the plugin must program.
func (m *Manager) TCPCapture(key model.AttachmentKey) model.TCPCapture {
	switch have := m.lookupCaptured(key); {
	case have == nil:
		return m.chooseTCPCapture(key)
	case !have.Mapped && have.Ports == nil:
		return model.TCPCapture{Ports: m.chooseTCPCapture(key).Ports}
	default:
		return *have
	}
}

// countPodsWithSets returns the number of pods that hold the TCP ports in their own sets.
func (m *Manager) countPodsWithSets() (count int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, a := range m.pods {
		if !a.pod.Unnamed && a.captured != nil && !a.captured.Mapped {
			count++
		}
	}
	return count
}

// lookupCaptured returns attachment.captured, which is immutable.
func (m *Manager) lookupCaptured(key model.AttachmentKey) *model.TCPCapture {
	m.mu.Lock()
	defer m.mu.Unlock()
	if a, ok := m.pods[key]; ok {
		return a.captured
	}
	return nil
}

func (m *Manager) setCaptured(key model.AttachmentKey, tcp model.TCPCapture) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if a, ok := m.pods[key]; ok {
		a.captured = &tcp
	}
}

// SyncTCPPorts makes every running pod capture the mesh's current TCP ports. It does not touch the pods that already
// use the port map. The publisher calls it before the mesh DNS resolves a new name.
func (m *Manager) SyncTCPPorts() {
	for _, p := range m.listRunningPods() {
		m.trySyncTCPPorts(p.Key, syncTries)
	}
}

// ApplyPendingPorts updates one pod's TCP ports immediately if they are out of date. The publisher rate-limits its
// updates of all pods, and CHECK must not mistake that delay for a broken capture. If the plugin cannot use the port
// map, the pod gets sets, because that plugin would reject any other rules.
func (m *Manager) ApplyPendingPorts(ctx context.Context, key model.AttachmentKey, portMapUsable bool) {
	m.mu.Lock()
	a, ok := m.pods[key]
	if ok = ok && a.phase == attached && a.isRegistered(); ok {
		a.needsSets = !portMapUsable
	}
	m.mu.Unlock()
	if ok && m.syncTCPPorts(key, func() (func(), error) { return m.keys.lock(ctx, key) }) != nil {
		m.trySyncTCPPorts(key, syncTries) //nolint:contextcheck // the retries outlive CHECK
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

func (m *Manager) trySyncTCPPorts(key model.AttachmentKey, tries int) {
	select {
	case <-m.stopping: // the next registrar sets them
		return
	default:
	}
	err := m.syncTCPPorts(key, func() (func(), error) {
		if m.keys.isBusy(key) {
			return nil, errBusy
		}
		ctx, cancel := context.WithTimeout(context.Background(), syncRetryDelay)
		defer cancel()
		return m.keys.lock(ctx, key)
	})
	if err == nil {
		return
	}
	p, gone := m.Check(key)
	switch {
	case gone != nil:
	case tries > 0:
		time.AfterFunc(syncRetryDelay, func() { m.trySyncTCPPorts(key, tries-1) })
	default:
		m.log.Warn("cannot set the TCP ports of a pod's capture; the next sweep tries again", "attachment", key.String(), "pod", p.Name, "error", err)
	}
}

// syncTCPPorts updates one pod. If the pod may have to switch between its sets and the port map, it replaces the pod's
// rules, for which it calls lock to acquire the key's lock.
func (m *Manager) syncTCPPorts(key model.AttachmentKey, lock func() (unlock func(), err error)) error {
	p, gone := m.Check(key)
	if gone != nil || p.Unnamed {
		return nil // a deleted pod needs no ports
	}
	if have := m.lookupCaptured(key); have == nil || have.Mapped != m.chooseTCPCapture(key).Mapped {
		unlock, err := lock()
		if err != nil {
			return err
		}
		defer unlock()
		// updateSets reads the sets, unless they should be empty.
		if _, err := m.verifyCapture(key, func(elements int) bool { return elements > 0 }); err != nil {
			return err
		}
	}
	return m.updateSets(p)
}

// portPlan is the latest change of a pod's sets. Most pods need the same change, so it is computed only once.
type portPlan struct {
	known, ports []model.TCPPort
	apply        func(model.Pod) error
}

// updateSets sets the elements of a pod's sets, unless the pod uses the port map.
func (m *Manager) updateSets(p model.Pod) error {
	if have := m.lookupCaptured(p.Key); p.Unnamed || have == nil || have.Mapped && m.cfg.Mesh.IsPortMapReady() {
		return nil // without waiting for a sweep, which holds programming
	}
	m.programming.Lock()
	defer m.programming.Unlock()
	have := m.lookupCaptured(p.Key)
	switch {
	case have != nil && have.Mapped && !m.cfg.Mesh.IsPortMapReady():
		return errPortMapLost
	case have == nil || have.Mapped:
		return nil
	}
	ports := m.cfg.Mesh.TCPPorts()
	if isSameList(have.Ports, ports) {
		return nil
	}
	plan := &m.portPlan
	if plan.apply == nil || !isSameList(plan.known, have.Ports) || !isSameList(plan.ports, ports) {
		*plan = portPlan{known: have.Ports, ports: ports, apply: m.cfg.Rules.PlanTCPPorts(have.Ports, ports)}
	}
	err := plan.apply(p)
	if err != nil {
		ports = nil
	}
	m.setCaptured(p.Key, model.TCPCapture{Ports: ports})
	return err
}

// isSameList is like slices.Equal, but an unknown (nil) list differs from an empty list.
func isSameList(a, b []model.TCPPort) bool { return (a == nil) == (b == nil) && slices.Equal(a, b) }
