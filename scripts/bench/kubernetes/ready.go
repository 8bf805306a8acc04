package main

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	readyRounds = 40
	// gate is the condition with which the pod's readiness is switched on and off.
	gate = "portolan.test/gate"
)

// readyToEnvoy measures the time from the watch event that reports a pod Ready until the other node's Envoy counts its
// endpoint as healthy. The pod has a readiness gate, so that it can become Ready many times.
func readyToEnvoy(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	if err := r.ensureMesh(ctx); err != nil {
		return nil, err
	}
	w, err := r.watchPods(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Stop()
	gated := newPod("gated", writerNode, map[string]string{"endpoint.aether.io/service": "gated", "endpoint.aether.io/ports": "8080"})
	gated.Spec.ReadinessGates = []corev1.PodReadinessGate{{ConditionType: gate}}
	caller := newPod("caller", readerNode, map[string]string{"endpoint.aether.io/ports": "none", "config.aether.io/upstreams": "gated." + namespace})
	if _, err := w.startPods(ctx, r, gated, caller); err != nil {
		return nil, err
	}
	var reported, took []time.Duration
	for round := range readyRounds + 1 {
		toWatch, toEnvoy, err := r.readyRound(ctx, w)
		if err != nil {
			return nil, err
		}
		if round > 0 { // the first one warms up
			reported, took = append(reported, toWatch), append(took, toEnvoy)
		}
	}
	if err := w.deletePods(ctx, r, gated, caller); err != nil {
		return nil, err
	}
	return []measure.Figure{measure.CompareMedians(
		fmt.Sprintf("pod Ready, as a watch sees it -> the other node's Envoy has it, %d times (polled every ms)", readyRounds),
		took, "the write of the pod's status, until a watch sees the pod Ready", reported, 2,
	)}, nil
}

// readyRound makes the pod Ready and then not Ready again. It returns the time from the write until the watch reports
// the pod Ready, and the time from then until Envoy has the endpoint.
func (r *rig) readyRound(ctx context.Context, w podWatch) (reported, took time.Duration, err error) {
	for _, ready := range []corev1.ConditionStatus{corev1.ConditionTrue, corev1.ConditionFalse} {
		written := time.Now()
		patch := fmt.Appendf(nil, `{"status":{"conditions":[{"type":%q,"status":%q}]}}`, gate, ready)
		if _, err := r.client.CoreV1().Pods(namespace).Patch(ctx, "gated", types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status"); err != nil {
			return 0, 0, err
		}
		begin, err := w.awaitEvent(ctx, "the gated pod", func(_ watch.EventType, pod *corev1.Pod) bool {
			return pod.Name == "gated" && conditionStatus(pod, corev1.PodReady) == ready
		})
		if err != nil {
			return 0, 0, err
		}
		want := 0
		if ready == corev1.ConditionTrue {
			want = 1
		}
		if err := r.awaitMembers(ctx, readerNode, "gated."+namespace+".aether.internal", want); err != nil {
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

// awaitMembers waits until a node's Envoy has this number of healthy endpoints in a cluster.
func (r *rig) awaitMembers(ctx context.Context, node int, cluster string, want int) error {
	return pollUntil(ctx, time.Millisecond, fmt.Sprintf("%d endpoints of %s in node%d's Envoy", want, cluster, node), func() (bool, error) {
		text, err := r.lab.Get(ctx, node, lab.EnvoySocket, "/stats?filter=^cluster\\."+cluster+"\\.membership_healthy$&format=json")
		if err != nil {
			return false, err
		}
		var stats struct {
			Stats []struct{ Value int }
		}
		if err := json.Unmarshal(text, &stats); err != nil {
			return false, fmt.Errorf("statistics of node%d's Envoy: %w", node, err)
		}
		return len(stats.Stats) == 1 && stats.Stats[0].Value == want, nil
	})
}
