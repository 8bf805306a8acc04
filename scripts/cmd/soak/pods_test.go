package main

import (
	"io"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
)

// A pod that is deleted while it starts can still become Ready. Its EndpointSlice then lists it as serving, so it may get calls.
func TestRecordPodThatBecomesReadyWhileTerminating(t *testing.T) {
	t.Parallel()
	recorder := podRecorder{history: &model.History{}, report: newReport(io.Discard, io.Discard), onChanged: func(*corev1.Pod) {}}
	pod := &corev1.Pod{Name: "api-1", Labels: map[string]string{"app": model.API}, DeletionTimestamp: new(metav1.Now())}
	for _, status := range []corev1.ConditionStatus{corev1.ConditionFalse, corev1.ConditionTrue} {
		pod.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: status}}
		recorder.recordPod(pod, false)
		recorder.history.UpdatePod(model.API, pod.Name, func(record *model.Pod) {
			if record.Stopped.IsZero() || record.Ready.IsZero() != (status == corev1.ConditionFalse) {
				t.Errorf("with Ready=%s, the record is %+v", status, record)
			}
		})
	}
}
