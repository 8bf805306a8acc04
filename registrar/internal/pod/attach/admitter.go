package attach

import (
	"context"
	"errors"
	"fmt"
	"time"

	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// admitter applies the admission rules to the pod that a request names.
type admitter struct {
	rules admission.Rules
	// workloads is nil in standalone mode.
	workloads Workloads
	isListed  func(*cniv1.AddRequest) bool
	now       func() time.Time
}

// lookupTimeout is how long an ADD waits for its pod to appear in the Kubernetes watch. After that, a pod that
// asks for the mesh, or that may have an access rule, fails and the kubelet retries. Any other pod starts.
const lookupTimeout = 2 * time.Second

// labelsTimeout limits the request for the labels of a pod that has not appeared in the watch.
const labelsTimeout = time.Second

// lookupFunc finds a pod in the Kubernetes API.
type lookupFunc func(namespace, name, uid string) (model.Workload, error)

// lookupWithWait returns a lookupFunc that waits up to lookupTimeout for a pod that is not known yet.
func (a *admitter) lookupWithWait(ctx context.Context) lookupFunc {
	return func(namespace, name, uid string) (model.Workload, error) {
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		return a.workloads.Lookup(ctx, namespace, name, uid)
	}
}

// lookupCached is a lookupFunc that does not wait. Sweeps use it once the pod list is complete, when a missing pod is
// either gone or found by the next sweep.
func (a *admitter) lookupCached(namespace, name, uid string) (model.Workload, error) {
	if w, ok := a.workloads.Known(namespace, name, uid); ok {
		return w, nil
	}
	return model.Workload{}, fmt.Errorf("pod %s/%s (UID %q) is not among the pods of this node", namespace, name, uid)
}

// ignorePendingPolicies returns a lookupFunc for pods whose record was lost. A pod that asks for Kubernetes Services is
// assumed to use the mesh for them, so that it does not fall back to plaintext. It leaves if the NetworkPolicies turn
// out to block it.
func ignorePendingPolicies(find lookupFunc) lookupFunc {
	return func(namespace, name, uid string) (model.Workload, error) {
		w, err := find(namespace, name, uid)
		w.Services.AssumesUnblocked = w.Isolation.Pending
		return w, err
	}
}

// podsSynced reports whether the list of the node's pods is complete. It is always true in standalone mode.
func (a *admitter) podsSynced() bool {
	if a.workloads == nil {
		return true
	}
	_, ok := a.workloads.Pods()
	return ok
}

// decideAdd is like decide for a pod that is starting. A watch can lag behind the kubelet's, so before it lets an unknown
// pod start, it asks the API server for the labels.
func (a *admitter) decideAdd(ctx context.Context, req *cniv1.AddRequest) (admission.Decision, error) {
	return a.decideWith(req, a.lookupWithWait(ctx), func(req *cniv1.AddRequest) bool {
		if a.isListed(req) {
			return true
		}
		ctx, cancel := context.WithTimeout(ctx, labelsTimeout)
		defer cancel()
		// An outage of the API server must not hold back the pods of unlabeled namespaces.
		isLabeled, _ := a.workloads.IsLabeled(ctx, req.GetCniArgs()[cniv1.ArgNamespace], req.GetCniArgs()[cniv1.ArgName])
		return isLabeled
	})
}

// decide looks up the pod in the Kubernetes API if necessary, and decides whether it joins.
func (a *admitter) decide(req *cniv1.AddRequest, find lookupFunc) (admission.Decision, error) {
	return a.decideWith(req, find, a.isListed)
}

func (a *admitter) decideWith(req *cniv1.AddRequest, find lookupFunc, isListed func(*cniv1.AddRequest) bool) (admission.Decision, error) {
	var of *model.Workload
	if a.workloads != nil && a.rules.NeedsWorkload(req) {
		args := req.GetCniArgs()
		w, err := find(args[cniv1.ArgNamespace], args[cniv1.ArgName], args[cniv1.ArgUID])
		if err != nil {
			d, err := admission.WithoutWorkload(req, isListed(req), err)
			return d, classifyDecision(err)
		}
		of = &w
	}
	d, err := a.rules.Decide(req, of, a.now())
	return d, classifyDecision(err)
}

// classifyDecision is like errorOf for an error of package admission.
func classifyDecision(err error) error {
	if errors.Is(err, admission.ErrNotYet) {
		return errorOf(NotReady, err)
	}
	return errorOf(BadInput, err)
}

// staysOutside reports whether it is certain that an unattached pod will not be adopted as it is now, and whether the
// pod is terminating or finished.
func (a *admitter) staysOutside(req *cniv1.AddRequest) (stays, ending bool) {
	listed := a.podsSynced() || !a.rules.NeedsWorkload(req) // before the lookup, which is then at least as recent
	d, err := a.decide(req, a.lookupCached)
	if d.Workload == nil {
		return listed && err == nil && !d.Meshed, false
	}
	ending = d.Workload.Ending != model.Living
	return ending || err == nil && !d.Meshed && d.Services == admission.StayOut, ending
}
