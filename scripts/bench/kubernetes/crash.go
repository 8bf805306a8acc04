package main

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	// crashRounds is how often each node's Envoy crashes. Each round uses a new pod, because Kubernetes delays a
	// container's second restart by 10 seconds.
	crashRounds = 3
	// crashPollInterval is the interval between two requests after a crash.
	crashPollInterval = 10 * time.Millisecond
)

// returnAfterCrash measures the time from the crash of a node's Envoy until a request of the node's
// pod to its own Service succeeds again.
func returnAfterCrash(ctx context.Context, r *rig) (_ []measure.Figure, err error) {
	if err := r.ensureMesh(ctx); err != nil {
		return nil, err
	}
	w, err := r.watchPods(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Stop()
	pods := []*corev1.Pod{newPod(labeled, "crash-1", 1), newPod(labeled, "crash-2", 2)}
	created := time.Now()
	running, err := w.startPods(ctx, r, pods...)
	if err != nil {
		return nil, err
	}
	calls := make([]serviceCall, len(pods))
	for i, pod := range pods {
		if calls[i], err = r.prepareCall(ctx, i+1, pod, pod); err != nil {
			return nil, err
		}
	}
	var took []time.Duration
	for round := range crashRounds {
		if round > 0 {
			if err := r.replaceDataPlane(ctx); err != nil {
				return nil, err
			}
		}
		for i, call := range calls {
			t, err := r.crashEnvoy(ctx, i+1, call)
			if err != nil {
				return nil, err
			}
			took = append(took, t)
		}
	}
	what := fmt.Sprintf("crash of a node's Envoy -> requests of the node's pods succeed again, %d times", len(took))
	figure := measure.CompareMedians(what, took, "pod create -> Running", []time.Duration{running.Sub(created)}, 2)
	// A single restart that the kubelet delays would not change the median.
	figure.OK, figure.Aim = figure.OK && slices.Max(took) <= 4*measure.P50(took), figure.Aim+", the slowest <= 4x the median"
	return []measure.Figure{figure}, w.deletePods(ctx, r, pods...)
}

// crashEnvoy kills the Envoy of a node and returns how long a call from this node fails.
func (r *rig) crashEnvoy(ctx context.Context, node int, call serviceCall) (time.Duration, error) {
	if err := call.await(ctx, crashPollInterval, true); err != nil {
		return 0, err
	}
	pid, err := r.lab.Process(node, meshContainers()["envoy"]...)
	if err != nil {
		return 0, err
	}
	begin := time.Now()
	if err := syscall.Kill(pid, syscall.SIGKILL); err != nil {
		return 0, fmt.Errorf("end Envoy: %w", err)
	}
	// The requests fail from now on, as the kernel closes the sockets with the process.
	if err := pollUntil(ctx, time.Millisecond, "the end of Envoy", func() (bool, error) { return syscall.Kill(pid, 0) != nil, nil }); err != nil {
		return 0, err
	}
	if err := call.await(ctx, crashPollInterval, true); err != nil {
		return 0, err
	}
	return time.Since(begin), nil
}

// replaceDataPlane replaces the data plane of both nodes, and waits until the old pods have terminated.
func (r *rig) replaceDataPlane(ctx context.Context) error {
	for _, command := range []string{"restart", "status"} {
		if err := r.lab.Run(ctx, r.lab.Script(), "kubectl", "-n", lab.MeshNamespace, "rollout", command, "daemonset/portolan-dataplane"); err != nil {
			return err
		}
	}
	return pollUntil(ctx, time.Second, "the end of the old data plane", func() (bool, error) {
		pods, err := r.client.CoreV1().Pods(lab.MeshNamespace).List(ctx, metav1.ListOptions{LabelSelector: "app.kubernetes.io/name=portolan-dataplane"})
		return err == nil && len(pods.Items) == r.lab.Nodes, err
	})
}
