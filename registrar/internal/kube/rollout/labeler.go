// Package rollout lets the data plane's DaemonSet finish a rollout while its old pods drain.
//
// Kubernetes ignores terminating pods when it replaces a node's pod, but takes the node's status from its oldest pod,
// even a terminating one. Each terminating pod therefore gets the revision of the pod that serves its node.
//
// Rejected: removing the selector's label from the old pod. It would lose its owner, and kubectl drain would refuse it.
package rollout

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/sleep"
)

// A pod counts as updated if either label matches its DaemonSet. registrar/deploy/podpolicy.yaml repeats the names.
const (
	revisionLabel   = appsv1.ControllerRevisionHashLabelKey
	generationLabel = "pod-template-generation"
)

const (
	// noRevision is the revision of a terminating pod whose node has no Ready pod.
	noRevision   = "none"
	patchTimeout = 5 * time.Second
	retryDelay   = 2 * time.Second
)

// Labeler sets the revision of a DaemonSet's terminating pods. Several may run concurrently.
type Labeler struct {
	// Client may list, watch and patch the pods of the namespace.
	Client kubernetes.Interface
	// DaemonSet is also the value of the pods' label app.kubernetes.io/name.
	Namespace, DaemonSet string
	Log                  *slog.Logger
}

// Run labels pods until ctx is canceled.
func (l Labeler) Run(ctx context.Context) {
	changed := make(chan struct{}, 1)
	noteChange := func(any) {
		select {
		case changed <- struct{}{}:
		default:
		}
	}
	pods, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: watch.Labeled(watch.PreferProtobuf(l.Client.CoreV1().RESTClient()), "pods", l.Namespace, "app.kubernetes.io/name="+l.DaemonSet),
		ObjectType:    &corev1.Pod{}, Transform: trimPod,
		Handler: cache.ResourceEventHandlerFuncs{AddFunc: noteChange, UpdateFunc: func(_, pod any) { noteChange(pod) }, DeleteFunc: noteChange},
	})
	go informer.RunWithContext(ctx)
	if !cache.WaitForCacheSync(ctx.Done(), informer.HasSynced) {
		return
	}
	for {
		if err := l.reconcile(ctx, pods); err != nil && ctx.Err() == nil {
			l.Log.Warn("cannot label an old data plane pod yet", "error", err, "hint", "until then, the DaemonSet reports an unfinished rollout")
			sleep.For(ctx, retryDelay)
			continue
		}
		select {
		case <-ctx.Done():
			return
		case <-changed:
		}
	}
}

// trimPod keeps only the fields that this package uses.
func trimPod(object any) (any, error) {
	pod, ok := object.(*corev1.Pod)
	if !ok {
		return object, nil
	}
	return &corev1.Pod{
		Name: pod.Name, Namespace: pod.Namespace, ResourceVersion: pod.ResourceVersion, Labels: pod.Labels,
		CreationTimestamp: pod.CreationTimestamp, DeletionTimestamp: pod.DeletionTimestamp,
		Spec: corev1.PodSpec{NodeName: pod.Spec.NodeName}, Status: corev1.PodStatus{Conditions: pod.Status.Conditions},
	}, nil
}

// reconcile makes one pass over the pods.
func (l Labeler) reconcile(ctx context.Context, pods cache.Store) (err error) {
	var terminating []*corev1.Pod
	oldest := map[string]*corev1.Pod{} // the pod from which each node's status would come without the terminating pods
	for _, object := range pods.List() {
		pod, ok := object.(*corev1.Pod)
		if !ok {
			continue
		}
		if pod.DeletionTimestamp != nil {
			terminating = append(terminating, pod)
		} else if other := oldest[pod.Spec.NodeName]; other == nil || pod.CreationTimestamp.Before(&other.CreationTimestamp) {
			oldest[pod.Spec.NodeName] = pod
		}
	}
	for _, pod := range terminating {
		revision := readReadyRevision(oldest[pod.Spec.NodeName])
		if _, hasGeneration := pod.Labels[generationLabel]; hasGeneration || pod.Labels[revisionLabel] != revision {
			err = errors.Join(err, l.setRevision(ctx, pod, revision))
		}
	}
	return err
}

// readReadyRevision returns noRevision unless the pod is Ready. A terminating pod stays Ready whatever happens to its
// successor, so only its revision can show that the rollout has not finished.
func readReadyRevision(pod *corev1.Pod) string {
	if pod == nil || !slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	}) {
		return noRevision
	}
	return pod.Labels[revisionLabel]
}

func (l Labeler) setRevision(ctx context.Context, pod *corev1.Pod, revision string) error {
	type metadata struct {
		ResourceVersion string             `json:"resourceVersion"`
		Labels          map[string]*string `json:"labels"`
	}
	patch, err := json.Marshal(map[string]metadata{"metadata": {pod.ResourceVersion, map[string]*string{revisionLabel: &revision, generationLabel: nil}}})
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, patchTimeout)
	defer cancel()
	switch _, err := l.Client.CoreV1().Pods(l.Namespace).Patch(ctx, pod.Name, types.MergePatchType, patch, metav1.PatchOptions{}); {
	case apierrors.IsConflict(err), apierrors.IsNotFound(err): // the watch delivers the change
	case err != nil:
		return fmt.Errorf("patch pod %s: %w", pod.Name, err)
	default:
		l.Log.Info("old data plane pod labeled", "pod", pod.Name, "node", pod.Spec.NodeName, "revision", revision)
	}
	return nil
}
