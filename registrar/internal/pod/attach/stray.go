package attach

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// mayHaveStrayCapture reports whether an unattached pod may have been in the mesh before the state was lost.
func mayHaveStrayCapture(m *Manager, key model.AttachmentKey) bool {
	return m.stateLost && !m.strayFree[key]
}

// setStateLost sets Manager.stateLost, and records it for the next process.
func setStateLost(m *Manager, lost bool) {
	m.stateLost = lost
	if err := m.markRun(); err != nil {
		m.log.Warn("cannot record whether running pods may lack a record", "error", err)
	}
}

// removeStrayCapture removes the capture that a running pod may still have although it is not attached, because its
// record was lost. The capture would redirect the pod's connections to listeners that no longer exist. It also removes
// the packet filter, unless the pod is terminating. A pod that may still be adopted keeps both, and ok is false. The
// caller holds the key's lock, or knows that nothing else works on the key.
func removeStrayCapture(m *Manager, req *cniv1.AddRequest) (ok bool) {
	p := candidate{req: req}.toPod()
	isSameSandbox := func(other model.Pod) bool { return other.Key.ContainerID == p.Key.ContainerID }
	if m.cfg.Pins.Gone(p) || slices.ContainsFunc(m.Pods(), isSameSandbox) {
		return true
	}
	stays, ending := staysOutside(m, req)
	if !stays {
		return false
	}
	err := m.cfg.Rules.Remove(p)
	if err != nil {
		m.log.Warn("cannot remove the capture of a pod that is not attached", "attachment", p.Key.String(), "error", err,
			"hint", "recreate the pod if its connections fail")
	}
	return err == nil && (ending || m.filters.remove(p) == nil)
}

// sweepStrayCaptures calls removeStrayCapture for the runtime's sandboxes after a start without state, until that has
// succeeded once for each. Adopted pods have no note, so nothing else finds their captures.
func sweepStrayCaptures(ctx context.Context, m *Manager) {
	if !m.stateLost || m.cfg.Sandboxes == nil {
		return
	}
	sandboxes, err := m.listSandboxes(ctx)
	if err != nil {
		m.log.Debug("cannot search the runtime's sandboxes for stray captures", "error", err)
		return
	}
	done := true
	for _, req := range sandboxes {
		p := candidate{req: req}.toPod()
		if p.Netns == "" || m.strayFree[p.Key] || slices.Contains(m.cfg.Bypass, req.GetCniArgs()[cniv1.ArgNamespace]) {
			continue
		}
		unlock, err := m.keys.lock(ctx, p.Key)
		if err != nil {
			return
		}
		m.strayFree[p.Key] = removeStrayCapture(m, req)
		unlock()
		done = done && m.strayFree[p.Key]
	}
	if done {
		setStateLost(m, false)
	}
}

// markRun writes runMarker.
func (m *Manager) markRun() error {
	path := markerPath(m.cfg.NetnsDir)
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return fmt.Errorf("create the run directory: %w", err)
	}
	var mark []byte
	if m.stateLost && m.cfg.Sandboxes != nil { // only sweepStrayCaptures clears it
		mark = []byte(lostMark)
	}
	if err := os.WriteFile(path, mark, 0o600); err != nil {
		return fmt.Errorf("write the run marker: %w", err)
	}
	return nil
}
