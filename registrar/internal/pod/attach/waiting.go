package attach

import (
	"cmp"
	"slices"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/pod/admission"
)

// certificateError marks the error of a pod whose identity has no certificate.
type certificateError struct{ error }

func (e certificateError) Unwrap() error { return e.error }

// ExplainWaiting says why pods that should be in the mesh are not, under the names that they will be reported by. It omits the
// pods that are starting and have not failed yet, which every rollout has.
func (m *Manager) ExplainWaiting() map[model.ServiceKey][]string {
	const noCertificate = "they wait for a certificate; run kubectl portolan check"
	waiting := map[model.ServiceKey][]string{}
	add := func(namespace string, pod model.Pod, why string) {
		key := model.ServiceKey{Namespace: namespace, Name: pod.ReportedName()}
		if text := "pods cannot join the mesh yet, so their calls are not counted: " + why; !slices.Contains(waiting[key], text) {
			waiting[key] = append(waiting[key], text)
		}
	}
	for _, p := range m.table.snapshotPods() {
		isStarting := p.Attaching && !m.missed.isUncertified(p.UID) && (p.Workload == nil || !p.Workload.Running) && m.describeObstacle(p.UID) == ""
		if !p.Registered && !p.Leaving && !isStarting && !m.cfg.Pins.Gone(p.Pod) {
			add(p.Namespace, p.Pod, noCertificate)
		}
	}
	for _, w := range m.Outside() {
		why := m.describeObstacle(w.ObjectUID)
		if meshed, _ := m.admitter.rules.Outside(w); !meshed || w.Ending != model.Living || !w.Running && why == "" {
			continue
		}
		if m.missed.isUncertified(w.ObjectUID) {
			why = noCertificate
		}
		add(w.Namespace, admission.PredictPod(w), cmp.Or(why, "the registrar is about to adopt them; try again in a few seconds"))
	}
	return waiting
}

// describeObstacle returns why a pod's last ADD or adoption has failed, or "".
func (m *Manager) describeObstacle(uid string) string {
	for _, p := range m.problems.List(uid) {
		if p.Reason == model.ReasonUnmeshed {
			return p.String()
		}
	}
	return ""
}
