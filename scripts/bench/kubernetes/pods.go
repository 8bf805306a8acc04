package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/portolan-mesh/portolan/scripts/bench/internal/measure"
)

const (
	// podRounds is the number of pods that are created sequentially. togetherPods pods are created concurrently,
	// togetherRounds times.
	podRounds      = 11
	togetherRounds = 3
	togetherPods   = 10
	// timedPods is the prefix of their names.
	timedPods = "server-"
)

// newPod returns a pod on a node, which serves one port. Its name must be unique among all namespaces.
func newPod(namespace, name string, node int) *corev1.Pod {
	grace := int64(1)
	return &corev1.Pod{
		Namespace: namespace, Name: name, Labels: map[string]string{"app": name},
		Spec: corev1.PodSpec{
			NodeSelector:                  map[string]string{corev1.LabelHostname: fmt.Sprintf("node%d", node)},
			TerminationGracePeriodSeconds: &grace,
			Containers: []corev1.Container{{
				Name: "app", Image: "portolan/podserver:lab", Command: []string{"/usr/local/bin/podserver", "serve", "http:8080"},
				Ports: []corev1.ContainerPort{{ContainerPort: 8080}},
			}},
		},
	}
}

// podWatch is a watch of all pods.
type podWatch struct{ watch.Interface }

func (r *rig) watchPods(ctx context.Context) (podWatch, error) {
	w, err := r.client.CoreV1().Pods(metav1.NamespaceAll).Watch(ctx, metav1.ListOptions{})
	return podWatch{w}, err
}

// awaitEvent reads events until ok accepts one, and returns the time of that event.
func (w podWatch) awaitEvent(ctx context.Context, what string, ok func(kind watch.EventType, pod *corev1.Pod) bool) (time.Time, error) {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	for {
		select {
		case ev := <-w.ResultChan():
			pod, isPod := ev.Object.(*corev1.Pod)
			if !isPod {
				return time.Time{}, fmt.Errorf("wait for %s: the watch of pods ended: %v", what, ev.Object)
			}
			if ok(ev.Type, pod) {
				return time.Now(), nil
			}
		case <-ctx.Done():
			return time.Time{}, fmt.Errorf("wait for %s: %w", what, ctx.Err())
		}
	}
}

// awaitAll waits until all pods with these names are Running or, if running is false,
// deleted.
func (w podWatch) awaitAll(ctx context.Context, running bool, names ...string) (time.Time, error) {
	missing := make(map[string]bool, len(names))
	for _, name := range names {
		missing[name] = true
	}
	what := "be deleted"
	if running {
		what = "run"
	}
	return w.awaitEvent(ctx, fmt.Sprintf("%s to %s", strings.Join(names, ", "), what), func(kind watch.EventType, pod *corev1.Pod) bool {
		if running && pod.Status.Phase == corev1.PodRunning || !running && kind == watch.Deleted {
			delete(missing, pod.Name)
		}
		return len(missing) == 0
	})
}

// startPods creates pods concurrently and returns the time at which all were Running.
func (w podWatch) startPods(ctx context.Context, r *rig, pods ...*corev1.Pod) (time.Time, error) {
	group, creating := errgroup.WithContext(ctx)
	names := make([]string, len(pods))
	for i, pod := range pods {
		names[i] = pod.Name
		group.Go(func() error {
			_, err := r.client.CoreV1().Pods(pod.Namespace).Create(creating, pod, metav1.CreateOptions{})
			return err
		})
	}
	if err := group.Wait(); err != nil {
		return time.Time{}, err
	}
	return w.awaitAll(ctx, true, names...)
}

// deletePods deletes pods and waits until they are deleted.
func (w podWatch) deletePods(ctx context.Context, r *rig, pods ...*corev1.Pod) error {
	names := make([]string, len(pods))
	for i, pod := range pods {
		names[i] = pod.Name
		if err := r.client.CoreV1().Pods(pod.Namespace).Delete(ctx, pod.Name, metav1.DeleteOptions{}); err != nil {
			return err
		}
	}
	_, err := w.awaitAll(ctx, false, names...)
	return err
}

// startTime creates pods concurrently and deletes them. It returns the time from the creation until the last one was
// Running.
func (w podWatch) startTime(ctx context.Context, r *rig, count int, namespace string) (time.Duration, error) {
	pods := make([]*corev1.Pod, count)
	for i := range pods {
		pods[i] = newPod(namespace, fmt.Sprint(timedPods, i), writerNode)
	}
	begin := time.Now()
	running, err := w.startPods(ctx, r, pods...)
	if err != nil {
		return 0, err
	}
	return running.Sub(begin), w.deletePods(ctx, r, pods...)
}

// startTimes holds the times from creation to Running for pods of one kind, created sequentially and concurrently, and
// the API writes per pod.
type startTimes struct {
	one, together []time.Duration
	writes        writes
}

// startTimes measures the pods of a namespace. It starts pods concurrently this number of times.
func (r *rig) startTimes(ctx context.Context, w podWatch, namespace string, together int) (l startTimes, err error) {
	if _, err := w.startTime(ctx, r, 1, namespace); err != nil { // warms up
		return l, err
	}
	before, err := r.settledWrites(ctx)
	if err != nil {
		return l, err
	}
	for range podRounds {
		took, err := w.startTime(ctx, r, 1, namespace)
		if err != nil {
			return l, err
		}
		l.one = append(l.one, took)
	}
	after, err := r.settledWrites(ctx)
	if err != nil {
		return l, err
	}
	l.writes = after.since(before, podRounds)
	for range together {
		took, err := w.startTime(ctx, r, togetherPods, namespace)
		if err != nil {
			return l, err
		}
		l.together = append(l.together, took)
	}
	return l, nil
}

// podStart compares the startup times of labeled and unlabeled pods with the startup time before the mesh is installed.
// It measures the lab without the mesh before and after, because the machine's speed varies. The first pod of an
// account on a node also waits for a certificate.
func podStart(ctx context.Context, r *rig) ([]measure.Figure, error) {
	if r.installed {
		return nil, errors.New("the mesh is installed: this must be the first row")
	}
	w, err := r.watchPods(ctx)
	if err != nil {
		return nil, err
	}
	defer w.Stop()
	before, err := r.startTimes(ctx, w, unlabeled, togetherRounds)
	if err != nil {
		return nil, err
	}
	if err := r.ensureMesh(ctx); err != nil {
		return nil, err
	}
	unmeshed, err := r.startTimes(ctx, w, unlabeled, 0)
	if err != nil {
		return nil, err
	}
	first, err := r.startTimes(ctx, w, labeled, 0)
	if err != nil {
		return nil, err
	}
	other := newPod(labeled, "other", writerNode)
	if _, err := w.startPods(ctx, r, other); err != nil {
		return nil, err
	}
	meshed, err := r.startTimes(ctx, w, labeled, togetherRounds)
	if err != nil {
		return nil, err
	}
	if err := errors.Join(w.deletePods(ctx, r, other), r.uninstallMesh(ctx)); err != nil {
		return nil, err
	}
	after, err := r.startTimes(ctx, w, unlabeled, togetherRounds)
	if err != nil {
		return nil, err
	}
	return append([]measure.Figure{
		slowdownFigure("pods not in the mesh", unmeshed.one, before.one, after.one, 1.05),
		slowdownFigure("labeled pods", meshed.one, before.one, after.one, 1.1),
		slowdownFigure("labeled pods, the first of their account on the node", first.one, before.one, after.one, 1.2),
		slowdownFigure(fmt.Sprintf("%d labeled pods started concurrently, the last one", togetherPods), meshed.together, before.together, after.together, 1.25),
	}, writesFigure(unmeshed.writes, meshed.writes, first.writes)), nil
}

// slowdownFigure compares pod startup times with the baseline from the lab without the mesh.
func slowdownFigure(what string, got, before, after []time.Duration, aim float64) measure.Figure {
	ratio := measure.Ratio(measure.P50(got), measure.P50(slices.Concat(before, after)))
	return measure.Figure{
		OK: ratio <= aim, What: "pod create -> Running, " + what,
		Measured: fmt.Sprintf("%.2fx (p50 %s)", ratio, measure.Millis(measure.P50(got))),
		Compared: fmt.Sprintf("the lab before the installation (p50 %s) and after the removal (p50 %s)", measure.Millis(measure.P50(before)), measure.Millis(measure.P50(after))),
		Aim:      fmt.Sprintf("<= %.2fx", aim),
	}
}
