package problems

import (
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// CheckCounting reports the pods whose calls outside the mesh are not counted.
func (t *Tracker) CheckCounting(pods []Pod, findProblem func(model.AttachmentKey) error) {
	for p := range omitSuperseded(pods) {
		if !p.isAttached() || p.Workload == nil {
			continue
		}
		var found []model.Problem
		if err := findProblem(p.Key); err != nil {
			found = append(found, admission.Uncounted(err))
		}
		t.Report(*p.Workload, categoryCounting, found...)
	}
}
