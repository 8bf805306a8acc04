package attach

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"

	"github.com/portolan-mesh/portolan/api/cni/spool"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// strayCaptures removes the captures and packet filters of running pods whose records were lost.
type strayCaptures struct {
	table    podLister
	keys     *keyLocks
	admitter *admitter
	filters  *filterWriter

	sandboxes Sandboxes
	rules     Rules
	pins      Pins
	log       *slog.Logger
	netnsDir  string

	// stateLost is true if an earlier registrar may have left captures without a record. Restore sets it, and then only
	// sweeps use it. strayFree are the sandboxes that are known to have no such capture.
	stateLost bool
	strayFree map[model.AttachmentKey]bool
}

// mayExist reports whether an unattached pod may have been in the mesh before the state was lost.
func (s *strayCaptures) mayExist(key model.AttachmentKey) bool {
	return s.stateLost && !s.strayFree[key]
}

// setStateLost sets stateLost, and records it for the next process.
func (s *strayCaptures) setStateLost(lost bool) {
	s.stateLost = lost
	if err := s.markRun(); err != nil {
		s.log.Warn("cannot record whether running pods may lack a record", "error", err)
	}
}

// remove removes the capture that a running pod may still have although it is not attached, because its
// record was lost. The capture would redirect the pod's connections to listeners that no longer exist. It also removes
// the packet filter, unless the pod is terminating. A pod that may still be adopted keeps both, and ok is false. The
// caller holds the key's lock, or knows that nothing else works on the key.
func (s *strayCaptures) remove(req *cniv1.AddRequest) (ok bool) {
	p := candidate{req: req}.toPod()
	isSameSandbox := func(other model.Pod) bool { return other.Key.ContainerID == p.Key.ContainerID }
	if s.pins.Gone(p) || slices.ContainsFunc(s.table.listPods(), isSameSandbox) {
		return true
	}
	stays, ending := s.admitter.staysOutside(req)
	if !stays {
		return false
	}
	err := s.rules.Remove(p)
	if err != nil {
		s.log.Warn("cannot remove the capture of a pod that is not attached", "attachment", p.Key.String(), "error", err,
			"hint", "recreate the pod if its connections fail")
	}
	return err == nil && (ending || s.filters.remove(p) == nil)
}

// sweep calls remove for the runtime's sandboxes after a start without state, until that has
// succeeded once for each. Adopted pods have no note, so nothing else finds their captures.
func (s *strayCaptures) sweep(ctx context.Context) {
	if !s.stateLost || s.sandboxes == nil {
		return
	}
	sandboxes, err := listSandboxes(ctx, s.sandboxes)
	if err != nil {
		s.log.Debug("cannot search the runtime's sandboxes for stray captures", "error", err)
		return
	}
	done := true
	for _, req := range sandboxes {
		p := candidate{req: req}.toPod()
		if p.Netns == "" || s.strayFree[p.Key] || slices.Contains(s.admitter.rules.Bypass, req.GetCniArgs()[cniv1.ArgNamespace]) {
			continue
		}
		unlock, err := s.keys.lock(ctx, p.Key)
		if err != nil {
			return
		}
		s.strayFree[p.Key] = s.remove(req)
		unlock()
		done = done && s.strayFree[p.Key]
	}
	if done {
		s.setStateLost(false)
	}
}

// markRun writes the run marker.
func (s *strayCaptures) markRun() error {
	path := spool.MarkerPath(s.netnsDir)
	if err := os.MkdirAll(filepath.Dir(path), 0o750); err != nil {
		return fmt.Errorf("create the run directory: %w", err)
	}
	var mark []byte
	if s.stateLost && s.sandboxes != nil { // only sweep clears it
		mark = []byte(lostMark)
	}
	if err := os.WriteFile(path, mark, 0o600); err != nil {
		return fmt.Errorf("write the run marker: %w", err)
	}
	return nil
}
