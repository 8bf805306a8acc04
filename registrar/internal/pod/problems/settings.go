package problems

import (
	"slices"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
	"github.com/portolan-mesh/portolan/registrar/internal/setting"
)

// reviewPorts reports the problems of settings that only a pod's Services and listening ports reveal.
func (t *Tracker) reviewPorts(pods []Pod, targets Targets, now time.Time) {
	for p := range omitSuperseded(pods) {
		if p.Workload != nil && p.isAttached() {
			t.Report(*p.Workload, categorySettings, p.reviewPorts(targets, now)...)
		}
	}
}

// reviewPorts omits the problems that admission.Rules.Edits reports.
func (p Pod) reviewPorts(targets Targets, now time.Time) []model.Problem {
	if p.isEnding() {
		return nil
	}
	w := admission.DescribeWorkload(p.Pod, *p.Workload)
	review := func(lacksForwards bool) []model.Problem {
		return setting.Review(setting.Namespace{
			Name: p.Namespace, Annotations: w.Namespace, Workloads: []setting.Workload{w}, LacksForwards: lacksForwards, Now: now,
		})
	}
	reported := review(true)
	isReported := func(problem model.Problem) bool { return slices.Contains(reported, problem) }
	w.Forwards = targets.ListForwards(p.Pod)
	if len(slices.DeleteFunc(review(false), isReported)) == 0 {
		return nil // without reading the listen table
	}
	listening, err := targets.ListListeners(p.Pod)
	w.Ports = append(w.Ports, listening...)
	w.MayServeOthers = err != nil || p.Health != model.Healthy
	return slices.DeleteFunc(review(false), isReported)
}
