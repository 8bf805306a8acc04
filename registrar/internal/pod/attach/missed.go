package attach

import (
	"context"
	"errors"
	"log/slog"
	"maps"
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

// missedPods tracks the pods that run outside the mesh and should be in it. It finds their sandboxes for adoption, and
// tells their owners why they are still outside.
type missedPods struct {
	admitter      *admitter
	prerequisites *prerequisites
	problems      *problems.Tracker
	sandboxes     Sandboxes
	log           *slog.Logger

	// adoptionWanted wakes Manager.Run when a running pod opts in.
	adoptionWanted chan struct{}

	// mu guards the rest. uids are the pods' object UIDs.
	mu   sync.Mutex
	uids map[string]bool
	// uncertified has the UIDs of the pods whose last adoption failed for lack of a certificate.
	uncertified map[string]bool
}

// adoptFunc attaches a running sandbox. It returns false if a retry is needed.
type adoptFunc func(context.Context, *cniv1.AddRequest) bool

// wakeAdoption asks Run for an adoption pass if an unattached pod should be attached, for example after a new label or
// annotation opted it in. One pass handles all such pods. A pod whose adoption has failed before is left to the
// periodic sweeps.
func (p *missedPods) wakeAdoption(w model.Workload) {
	if p.sandboxes == nil || !w.Running || !p.shouldBeMeshed(w) {
		return
	}
	p.mu.Lock()
	again := p.uids[w.ObjectUID]
	p.mu.Unlock()
	if again {
		return
	}
	select {
	case p.adoptionWanted <- struct{}{}:
	default: // a wake-up is already pending
	}
}

// shouldBeMeshed reports whether an unattached pod should be attached. If the pod asks for the mesh but cannot join, it
// tells the owner why. A pod that is not running yet gets the error of its ADD.
func (p *missedPods) shouldBeMeshed(w model.Workload) bool {
	if w.Ending != model.Living {
		p.problems.Clear(w)
		return false
	}
	meshed, wrong := p.admitter.rules.Outside(w)
	if w.Running || len(wrong) > 0 {
		p.problems.Report(w, problems.Requested, wrong...)
	}
	if !meshed {
		p.problems.Report(w, problems.Adoption)
	}
	if !meshed && w.Running {
		p.problems.SetAddResult(w, nil) // it has started, and will not join
	}
	return meshed
}

// adoptAll adopts running pods that had no ADD. A pod without a running sandbox is skipped, because its ADD is still
// to come.
func (p *missedPods) adoptAll(ctx context.Context, missed []model.Workload, adopt adoptFunc) {
	if len(missed) == 0 || p.sandboxes == nil {
		p.problems.SetNotAdopted(missed, model.Problem{Cause: "no container runtime is configured (--cri-socket is empty)", Fix: "recreate the pod"})
		p.set(nil)
		return
	}
	if err := p.prerequisites.checkReady(); err != nil {
		// Every adoption would time out waiting for the same thing.
		p.log.Warn("cannot adopt unmeshed pods yet", "pods", len(missed), "missing", err.Error())
		p.problems.SetNotAdopted(missed, model.JoinProblems(model.ListProblems(err)))
		p.set(missed)
		return
	}
	sandboxes, err := listSandboxes(ctx, p.sandboxes)
	if err != nil {
		p.log.Warn("cannot adopt unmeshed pods: listing the runtime's sandboxes failed", "pods", len(missed), "error", err)
		if status.Code(err) == codes.Unimplemented { // permanent, as with Docker's containerd
			for _, w := range missed {
				if w.Running {
					p.problems.Report(w, problems.Adoption, admission.Unlocated())
				}
			}
		} else {
			p.problems.SetNotAdopted(missed, model.JoinProblems(model.ListProblems(err)).WithEffect("cannot list the container runtime's sandboxes"))
		}
		p.set(missed)
		return
	}
	var mu sync.Mutex // guards left
	var left []model.Workload
	forEach(missed, func(w model.Workload) {
		if !p.adoptWorkload(ctx, w, sandboxes, adopt) {
			mu.Lock()
			defer mu.Unlock()
			left = append(left, w)
		}
	})
	p.set(left)
}

// adoptWorkload does the work of adoptAll for one pod. It returns false if the pod still runs outside the mesh.
func (p *missedPods) adoptWorkload(ctx context.Context, w model.Workload, sandboxes []*cniv1.AddRequest, adopt adoptFunc) bool {
	i := slices.IndexFunc(sandboxes, func(req *cniv1.AddRequest) bool { return req.GetCniArgs()[cniv1.ArgUID] == w.UID })
	switch {
	case i < 0:
		p.problems.Set(w, problems.Adoption)
	case sandboxes[i].GetNetns() == "":
		p.problems.Report(w, problems.Adoption, admission.Unlocated())
		return false
	case !adopt(ctx, sandboxes[i]):
		p.problems.Report(w, problems.Adoption, admission.AdoptionFailed())
		return false
	}
	return true
}

// listTimeout limits a request to the runtime, so that a hung runtime does not block the rest of a sweep.
const listTimeout = 10 * time.Second

func listSandboxes(ctx context.Context, runtime Sandboxes) ([]*cniv1.AddRequest, error) {
	ctx, cancel := context.WithTimeout(ctx, listTimeout)
	defer cancel()
	return runtime.List(ctx)
}

// set records the pods that should be in the mesh but run outside it.
func (p *missedPods) set(left []model.Workload) {
	missed := make(map[string]bool, len(left))
	for _, w := range left {
		missed[w.ObjectUID] = true
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.uids = missed
	maps.DeleteFunc(p.uncertified, func(uid string, _ bool) bool { return !missed[uid] })
}

// recordAdoption remembers whether an adoption has failed for lack of a certificate.
func (p *missedPods) recordAdoption(uid string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if _, ok := errors.AsType[certificateError](err); ok {
		p.uncertified[uid] = true
	} else {
		delete(p.uncertified, uid)
	}
}

func (p *missedPods) isUncertified(uid string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.uncertified[uid]
}

func (p *missedPods) count() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.uids)
}
