package source

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// offlineSource is a Source without an API server, whose events the test creates.
type offlineSource struct {
	*Source
	t *testing.T // the test inside the synctest bubble

	sink     sync.Mutex // guards received
	received []string
}

// runWithoutServer runs test with a fake clock.
func runWithoutServer(t *testing.T, test func(*offlineSource)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		source, err := New(Config{Client: &kubernetes.Clientset{}, Namespaces: &metadata.Client{}, Node: "node1", Log: slog.New(slog.DiscardHandler)})
		if err != nil {
			t.Fatal(err)
		}
		s := &offlineSource{Source: source, t: t}
		ended := make(chan struct{})
		go func() {
			defer close(ended)
			s.runWorker(t.Context(), s.receiveState)
		}()
		s.onNamespace(&metav1.PartialObjectMetadata{Name: "shop"})
		test(s)
		s.queue.ShutDown()
		<-ended
	})
}

func (s *offlineSource) receiveState(_ context.Context, w model.Workload) {
	s.sink.Lock()
	defer s.sink.Unlock()
	s.received = append(s.received, describeWorkload(w))
}

func describeWorkload(w model.Workload) string {
	parts := []string{w.ObjectUID, w.Ending.String()}
	if w.Running {
		parts = append(parts, "running")
	}
	if w.Ready {
		parts = append(parts, "ready")
	}
	return strings.Join(parts, " ")
}

// takeReceived returns the states that the sink has received since the last call. Two events that come
// together may deliver the same state once or twice.
func (s *offlineSource) takeReceived() string {
	synctest.Wait()
	s.sink.Lock()
	defer s.sink.Unlock()
	received := strings.Join(slices.Compact(s.received), ", ")
	s.received = nil
	return received
}

// describeFound returns the pod's state from findPod, which must match the complete list.
func (s *offlineSource) describeFound() string {
	s.t.Helper()
	w, ok, _ := s.findPod("shop", "static-node1", "hash")
	synced := func() bool { return true }
	s.podsSynced, s.namespacesSynced = synced, synced
	pods, _ := s.Pods()
	if !ok || len(pods) != 1 {
		if ok || len(pods) > 0 {
			s.t.Errorf("found %v, listed %d", ok, len(pods))
		}
		return "none"
	}
	if one, other := describeWorkload(w), describeWorkload(pods[0]); one != other {
		s.t.Errorf("found %s, listed %s", one, other)
	}
	return describeWorkload(w)
}

// newMirror returns the API object that the kubelet creates for a static pod.
func newMirror(uid string) *corev1.Pod {
	return &corev1.Pod{
		Namespace: "shop", Name: "static-node1", UID: types.UID(uid), Annotations: map[string]string{mirrorAnnotation: "hash"},
		Status: corev1.PodStatus{Phase: corev1.PodPending},
	}
}

// withStatus returns the object after the kubelet has written the pod's status.
func withStatus(p *corev1.Pod, phase corev1.PodPhase, ready corev1.ConditionStatus) *corev1.Pod {
	p = p.DeepCopy()
	p.Status = corev1.PodStatus{Phase: phase, Conditions: []corev1.PodCondition{readyCondition(ready)}}
	return p
}

func withDeletionTime(p *corev1.Pod) *corev1.Pod {
	p = p.DeepCopy()
	p.DeletionTimestamp = &metav1.Time{Time: time.Now()}
	return p
}

// Deleting a static pod's mirror does not terminate the pod. Its state is kept until the kubelet has created a new
// mirror and reported the status there.
func TestMirrorRecreated(t *testing.T) {
	runWithoutServer(t, func(s *offlineSource) {
		step := func(what string, event func(), want string) {
			s.t.Helper()
			event()
			if got := s.takeReceived(); got != want {
				s.t.Errorf("%s: received %q, want %q", what, got, want)
			}
		}
		first := withStatus(newMirror("m1"), corev1.PodRunning, corev1.ConditionTrue)
		step("the first", func() { s.onPod(newMirror("m1")) }, "m1 living")
		step("it is running", func() { s.onPodChanged(newMirror("m1"), first) }, "m1 living running ready")
		step("it is being deleted", func() { s.onPodChanged(first, withDeletionTime(first)) }, "m1 living running ready")
		step("it is deleted", func() { s.onPodGone(withDeletionTime(first)) }, "")
		if got := s.describeFound(); got != "m1 living running ready" {
			s.t.Errorf("without a mirror: %s", got)
		}
		step("the second", func() { s.onPod(newMirror("m2")) }, "m2 living running ready")
		step("it is deleted before the kubelet reported", func() { s.onPodGone(newMirror("m2")) }, "")
		step("the third", func() { s.onPod(newMirror("m3")) }, "m3 living running ready")
		step("one change for both", func() { s.onPodChanged(newMirror("m3"), newMirror("m4")) }, "m4 living running ready")
		step("the kubelet reports", func() { s.onPod(withStatus(newMirror("m4"), corev1.PodRunning, corev1.ConditionFalse)) }, "m4 living running")
		step("later", func() { time.Sleep(2 * model.MirrorGrace) }, "m4 living running")
		if got := s.describeFound(); got != "m4 living running" {
			s.t.Errorf("at the end: %s", got)
		}
	})
}

// A static pod is finished if the kubelet does not create a new mirror, or immediately if the last mirror was finished.
func TestMirrorNotRecreated(t *testing.T) {
	runWithoutServer(t, func(s *offlineSource) {
		running := withStatus(newMirror("m1"), corev1.PodRunning, corev1.ConditionTrue)
		s.onPod(running)
		synctest.Wait()
		s.onPodGone(running)
		time.Sleep(model.MirrorGrace - time.Second)
		if got := s.takeReceived(); got != "m1 living running ready" {
			s.t.Errorf("received %q", got)
		}
		time.Sleep(time.Second)
		if got := s.takeReceived(); got != "m1 finished running" || s.describeFound() != "none" || s.countPods() != 0 {
			s.t.Errorf("received %q; found %s, %d known", got, s.describeFound(), s.countPods())
		}
		// The kubelet creates the first mirror of a pod that it starts again.
		s.onPod(newMirror("m2"))
		if got := s.takeReceived(); got != "m2 living" {
			s.t.Errorf("received %q", got)
		}
		ended := withStatus(newMirror("m2"), corev1.PodFailed, corev1.ConditionFalse)
		s.onPod(ended)
		s.onPodGone(ended)
		if got := s.takeReceived(); got != "m2 finished" || s.describeFound() != "none" {
			s.t.Errorf("received %q; found %s", got, s.describeFound())
		}
	})
}

// If a pod was replaced under its name while the watch was interrupted, the sink receives
// both. An object that has another pod's UID in its mirror annotation is never taken for
// that pod.
func TestPodsOfOneNameOrUID(t *testing.T) {
	runWithoutServer(t, func(s *offlineSource) {
		plain := func(uid string) *corev1.Pod {
			p := withStatus(newMirror(uid), corev1.PodRunning, corev1.ConditionTrue)
			p.Annotations = nil
			return p
		}
		s.onPod(plain("hash"))
		synctest.Wait()
		forged := newMirror("forged")
		forged.Name = "other"
		s.onPod(forged)
		if got := s.takeReceived(); got != "hash living running ready, forged living" {
			s.t.Errorf("received %q", got)
		}
		if w, ok, _ := s.findPod("shop", "static-node1", "hash"); !ok || w.ObjectUID != "hash" {
			s.t.Errorf("found %+v, %v", w, ok)
		}
		s.onPodChanged(plain("hash"), plain("u2"))
		if got := s.takeReceived(); got != "hash finished running, u2 living running ready" {
			s.t.Errorf("received %q", got)
		}
		if s.countPods() != 2 {
			s.t.Errorf("%d known", s.countPods())
		}
	})
}
