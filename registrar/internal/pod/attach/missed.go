package attach

import (
	"context"
	"slices"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/problems"
)

// wakeAdoption asks Run for an adoption pass if an unattached pod should be attached, for example after a new label or
// annotation opted it in. One pass handles all such pods. A pod whose adoption has failed before is left to the
// periodic sweeps.
func (m *Manager) wakeAdoption(w model.Workload) {
	if m.cfg.Sandboxes == nil || !w.Running || !m.shouldBeMeshed(w) {
		return
	}
	m.mu.Lock()
	again := m.missed[w.ObjectUID]
	m.mu.Unlock()
	if again {
		return
	}
	select {
	case m.adoptionWanted <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// shouldBeMeshed reports whether an unattached pod should be attached. If the pod asks for the mesh but cannot join, it
// tells the owner why. For a pod that is not running yet, the kubelet reports the failed ADD.
func (m *Manager) shouldBeMeshed(w model.Workload) bool {
	if w.Ending != model.Living {
		m.problems.Clear(w)
		return false
	}
	meshed, wrong := m.admissionRules().Outside(w)
	if w.Running || len(wrong) > 0 {
		m.problems.Report(w, problems.Requested, wrong...)
	}
	if !meshed {
		m.problems.Report(w, problems.Adoption)
	}
	return meshed
}

// adoptMissed adopts running pods that had no ADD. A pod without a running sandbox is skipped, because its ADD is still
// to come.
func (m *Manager) adoptMissed(ctx context.Context, missed []model.Workload) {
	if len(missed) == 0 || m.cfg.Sandboxes == nil {
		m.problems.SetNotAdopted(missed, "the registrar asks no container runtime for it (--cri-socket is empty); recreate the pod")
		m.setMissed(nil)
		return
	}
	if why := m.Missing(); why != "" {
		// Every adoption would time out waiting for the same thing.
		m.log.Warn("cannot adopt unmeshed pods yet", "pods", len(missed), "missing", why)
		m.problems.SetNotAdopted(missed, why)
		m.setMissed(missed)
		return
	}
	sandboxes, err := m.listSandboxes(ctx)
	if err != nil {
		m.log.Warn("cannot adopt unmeshed pods: listing the runtime's sandboxes failed", "pods", len(missed), "error", err)
		if status.Code(err) == codes.Unimplemented { // permanent, as with Docker's containerd
			for _, w := range missed {
				if w.Running {
					m.problems.Report(w, problems.Adoption, admission.Unlocated())
				}
			}
		} else {
			m.problems.SetNotAdopted(missed, "the container runtime does not say where it runs: "+err.Error())
		}
		m.setMissed(missed)
		return
	}
	var mu sync.Mutex // guards left
	var left []model.Workload
	forEach(missed, func(w model.Workload) {
		if !m.adoptWorkload(ctx, w, sandboxes) {
			mu.Lock()
			defer mu.Unlock()
			left = append(left, w)
		}
	})
	m.setMissed(left)
}

// adoptWorkload does the work of adoptMissed for one pod. It returns false if the pod still runs outside the mesh.
func (m *Manager) adoptWorkload(ctx context.Context, w model.Workload, sandboxes []*cniv1.AddRequest) bool {
	i := slices.IndexFunc(sandboxes, func(req *cniv1.AddRequest) bool { return req.GetCniArgs()[cniv1.ArgUID] == w.UID })
	switch {
	case i < 0:
		m.problems.Set(w, problems.Adoption)
	case sandboxes[i].GetNetns() == "":
		m.problems.Report(w, problems.Adoption, admission.Unlocated())
		return false
	case !m.adoptSandbox(ctx, sandboxes[i]):
		m.problems.Report(w, problems.Adoption, admission.AdoptionFailed())
		return false
	}
	return true
}

// listTimeout limits a request to the runtime, so that a hung runtime does not block the rest of a sweep.
const listTimeout = 10 * time.Second

func (m *Manager) listSandboxes(ctx context.Context) ([]*cniv1.AddRequest, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return m.cfg.Sandboxes.List(ctx)
}

// setMissed records the pods that should be in the mesh but run outside it.
func (m *Manager) setMissed(left []model.Workload) {
	missed := make(map[string]bool, len(left))
	for _, w := range left {
		missed[w.ObjectUID] = true
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.missed = missed
}
