package attach

import (
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// fakeBudget has room for a rule until it has been asked room times.
type fakeBudget struct {
	room           int
	dryRun, limits model.Problem
}

func (b *fakeBudget) ExplainRefusedRule(model.Pod) model.Problem {
	if b.room--; b.room < 0 {
		return model.Problem{Cause: "too large"}
	}
	return model.Problem{}
}

func (b *fakeBudget) ExplainRefusedDryRun(model.AttachmentKey) model.Problem { return b.dryRun }

func (b *fakeBudget) ExplainRefusedLimits(model.AttachmentKey) model.Problem { return b.limits }

// A pod does not start if its rule does not fit, even if it loses its room during the ADD. A repeated ADD of a running pod
// succeeds regardless.
func TestRefusedRuleStopsNewPod(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		budget, w := new(fakeBudget), newWorkload(withRule(onlyA))
		n.m.cfg.RuleBudget = budget
		n.o.set(w)
		for room := range 2 {
			budget.room = room
			err := tryAdd(n.t, n.m, addRequest("c1", "payments-1", "10.1.0.2", nil))
			if KindOf(err) != NotReady || len(n.m.Pods()) > 0 || (len(n.takeTrace()) > 0) != (room > 0) {
				n.t.Errorf("room %d: error %v, pods %v", room, err, n.m.Pods())
			}
			if waiting := n.m.UnmeshedPods(); len(waiting) != 1 || waiting[0].Problems[0].Reason != model.ReasonRuleRefused {
				n.t.Errorf("room %d: the waiting pods are %v", room, waiting)
			}
		}
		budget.room = 2
		n.add(w)
		n.add(w)
		n.expectRule(onlyA)
	})
}

// The pod's owner learns of a refused dry run, which does not count as a problem of the enforced rule.
func TestRefusedDryRun(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.m.enforcer.budget = &fakeBudget{dryRun: model.Problem{Reason: model.ReasonDryRunRefused, Cause: "too large"}}
		n.add(newWorkload(withRule(onlyA)))
		n.expectReports("DryRunRefused: too large")
		n.expectAccessProblems(0)
	})
}

// The pod starts although its rate limits are refused, and its owner learns of that.
func TestRefusedLimits(t *testing.T) {
	runOnNode(t, func(n *servicesNode) {
		n.m.enforcer.budget = &fakeBudget{limits: model.Problem{Reason: model.ReasonLimitsRefused, Cause: "too large"}}
		n.add(newWorkload(withRule(onlyA)))
		n.expectReports("RateLimitRefused: too large")
	})
}
