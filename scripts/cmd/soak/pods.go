package main

import (
	"context"
	"errors"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/tools/cache"

	"github.com/portolan-mesh/portolan/scripts/cmd/soak/internal/model"
)

// podRecorder records the life of each server pod in the history.
type podRecorder struct {
	history *model.History
	report  *report
	// onChanged is called for each change of a server or a caller.
	onChanged func(*corev1.Pod)
	// onScheduled is called once for each server, when it has a node.
	onScheduled func(*corev1.Pod)
}

// watchPods records the server pods until ctx is canceled.
func (p podRecorder) watchPods(ctx context.Context, c cluster) error {
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewFilteredListWatchFromClient(c.client.CoreV1().RESTClient(), "pods", metav1.NamespaceAll, func(o *metav1.ListOptions) {
			o.LabelSelector, o.FieldSelector = "role in (server,caller)", fields.Everything().String()
		}),
		ObjectType: &corev1.Pod{},
		Handler: cache.ResourceEventHandlerFuncs{
			AddFunc:    func(pod any) { p.recordPod(pod.(*corev1.Pod), false) },
			UpdateFunc: func(_, pod any) { p.recordPod(pod.(*corev1.Pod), false) },
			DeleteFunc: func(pod any) {
				if missed, ok := pod.(cache.DeletedFinalStateUnknown); ok {
					pod = missed.Obj
				}
				p.recordPod(pod.(*corev1.Pod), true)
			},
		},
	})
	go informer.RunWithContext(ctx)
	if !cache.WaitForCacheSync(ctx.Done(), informer.HasSynced) {
		return errors.New("the pods were not listed")
	}
	return nil
}

func (p podRecorder) recordPod(pod *corev1.Pod, isGone bool) {
	if p.onChanged(pod); pod.Labels["role"] == "caller" {
		return
	}
	now := time.Now()
	p.history.UpdatePod(pod.Labels["app"], pod.Name, func(record *model.Pod) {
		note := func(event string, at *time.Time, hasHappened bool) {
			if hasHappened && at.IsZero() {
				*at = now
				p.report.tracef("pod %s on %s at %s is %s", pod.Name, pod.Spec.NodeName, pod.Status.PodIP, event)
			}
		}
		if record.Node == "" && pod.Spec.NodeName != "" {
			p.onScheduled(pod)
		}
		record.Node = pod.Spec.NodeName
		record.IP, record.Ports = pod.Status.PodIP, model.Value(pod.Labels["ports"])
		isStopping := isGone || pod.DeletionTimestamp != nil || pod.Status.Phase == corev1.PodSucceeded
		if !record.Ready.IsZero() && record.Stopped.IsZero() && !isStopping && !isReady(pod) && pod.Spec.RestartPolicy == corev1.RestartPolicyAlways {
			p.report.failf("the pod %s is no longer Ready, although nothing has stopped it", pod.Name)
			isStopping = true
		}
		note("created", &record.Created, true)
		note("Ready", &record.Ready, isReady(pod))
		note("terminating", &record.Stopped, isStopping)
		note("gone", &record.Gone, isGone)
	})
}
