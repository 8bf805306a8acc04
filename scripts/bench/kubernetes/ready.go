package main

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

const (
	readyRounds = 20
	// gate is the condition with which the pod's readiness is switched on and off.
	gate = "portolan.test/gate"
)

// readyToResponse measures the time from the watch event that reports a pod Ready until a request from the other node
// to its Service succeeds. The pod has a readiness gate, so that it can become Ready many times.
func readyToResponse(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	if err := r.ensureMesh(ctx); err != nil {
		return nil, err
	}
	w, err := r.watchPods(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Stop()
	gated := newPod(labeled, "gated", writerNode)
	gated.Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: gate}}
	caller := newPod(labeled, "caller", readerNode)
	if _, err := w.startPods(ctx, r, gated, caller); err != nil {
		return nil, err
	}
	call, err := r.prepareCall(ctx, readerNode, caller, gated)
	if err != nil {
		return nil, err
	}
	var reported, took []time.Duration
	for round := range readyRounds + 1 {
		toWatch, toResponse, err := r.readyRound(ctx, w, call)
		if err != nil {
			return nil, err
		}
		if round > 0 { // the first one warms up
			reported, took = append(reported, toWatch), append(took, toResponse)
		}
	}
	if err := w.deletePods(ctx, r, gated, caller); err != nil {
		return nil, err
	}
	return []measure.Figure{measure.CompareMedians(
		fmt.Sprintf("pod Ready, as a watch sees it -> a request from the other node to its Service succeeds, %d times", readyRounds),
		took, "the write of the pod's status, until a watch sees the pod Ready", reported, 2,
	)}, nil
}

// readyRound makes the pod Ready and then not Ready again. It returns the time from the write until the watch reports
// the pod Ready, and the time from then until the call succeeds.
func (r *rig) readyRound(ctx context.Context, w podWatch, call serviceCall) (reported, took time.Duration, err error) {
	for _, ready := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse} {
		written := time.Now()
		patch := fmt.Appendf(nil, `{"status":{"conditions":[{"type":%q,"status":%q}]}}`, gate, ready)
		if _, err := r.client.CoreV1().Pods(labeled).Patch(ctx, "gated", types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status"); err != nil {
			return 0, 0, err
		}
		begin, err := w.awaitEvent(ctx, "the gated pod", func(_ watch.EventType, pod *corev1.Pod) bool {
			return pod.Name == "gated" && conditionStatus(pod, corev1.PodReady) == ready
		})
		if err != nil {
			return 0, 0, err
		}
		if err := call.await(ctx, time.Millisecond, ready == corev1.ConditionTrue); err != nil {
			return 0, 0, err
		}
		if ready == corev1.ConditionTrue {
			reported, took = begin.Sub(written), time.Since(begin)
		}
	}
	return reported, took, nil
}

// conditionStatus returns the status of a pod's condition.
func conditionStatus(pod *corev1.Pod, kind corev1.PodConditionType) corev1.ConditionStatus {
	for _, c := range pod.Status.Conditions {
		if c.Type == kind {
			return c.Status
		}
	}
	return corev1.ConditionUnknown
}
