package kubernetes

import (
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// kubectl can select objects by labels and by fields for service and node. Objects of an older version can be
// selected by fields immediately. They get their labels later, by a write that readers ignore.
func TestSelectors(t *testing.T) {
	c := reuseCluster(t)
	a, b := newEndpoint("n1", "a", 1), newEndpoint("n1", "b", 1)
	b.Service.Name = "stock"
	for _, ep := range []model.Endpoint{a, b} {
		_, err := c.objects.apply(t.Context(), olderObject(t, ep))
		must(t, err)
	}
	found := func(o metav1.ListOptions) string {
		t.Helper()
		list, err := c.objects.list(t.Context(), metav1.NamespaceAll, o)
		must(t, err)
		var names []string
		for _, object := range list.Items {
			names = append(names, object.Spec.PodName)
		}
		return strings.Join(names, " ")
	}
	if got := found(metav1.ListOptions{FieldSelector: "spec.service=stock,spec.nodeName=n1"}); got != "pod-b" {
		t.Errorf("by fields of older objects: %q", got)
	}

	n := newNode(t, "n1", c.server.Admin())
	n.awaitFresh(t)
	before := c.listObjects(t)
	a.Generation, b.Generation = 2, 2 // as after a restart
	must(t, n.Publish(t.Context(), a))
	must(t, n.Publish(t.Context(), b))
	n.awaitWritten(t)
	wait.Until(t, "the writes are delayed", func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		return !n.own[objectKey("a")].labelAt.IsZero() && !n.own[objectKey("b")].labelAt.IsZero()
	})
	if n.countWrites(t) != 0 || found(metav1.ListOptions{LabelSelector: v1alpha1.LabelNode}) != "" {
		t.Errorf("%v writes at the start", n.countWrites(t))
	}
	n.labelNow(objectKey("a"))
	n.labelNow(objectKey("b"))
	wait.Until(t, "both have labels", func() bool {
		return found(metav1.ListOptions{LabelSelector: v1alpha1.LabelNode + "=n1"}) == "pod-a pod-b"
	})
	if got := found(metav1.ListOptions{LabelSelector: v1alpha1.LabelService + "=stock"}); got != "pod-b" {
		t.Errorf("by the service's label: %q", got)
	}
	for name, object := range c.listObjects(t) {
		if object.Spec.Generation != before[name].Spec.Generation {
			t.Errorf("%s: generation %d became %d, which every node reads as a change", name, before[name].Spec.Generation, object.Spec.Generation)
		}
	}
	if n.countWrites(t) != 2 {
		t.Errorf("%v writes", n.countWrites(t))
	}
}

// olderObject returns the object that a version without labels wrote for a record.
func olderObject(t *testing.T, ep model.Endpoint) *v1alpha1.ServiceEndpoint {
	t.Helper()
	object, err := objectOf(ep, ep.Service.Name+"."+ep.Service.Namespace+".aether.internal")
	must(t, err)
	object.Labels = nil
	return object
}

// labelNow makes an object's labels due.
func (b *Backend) labelNow(key types.NamespacedName) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.own[key].labelAt = time.Now()
	b.queue.Add(key)
}

// Every write contains the labels. Labels that an admission webhook removes each time are not written again for a
// day. A node name that is not a valid label value is left out.
func TestLabels(t *testing.T) {
	t.Parallel()
	bare := response{change: func(o *v1alpha1.ServiceEndpoint) { o.Labels = nil }}
	script, n := scriptedNode(t, bare)
	must(t, n.Publish(t.Context(), newEndpoint("n1", "a", 1)))
	n.awaitWritten(t)
	wait.Until(t, "it is seen that the labels are gone", func() bool { return n.queue.Len() == 0 })
	object := olderObject(t, newEndpoint("n1", "a", 1))
	object.UID, object.ResourceVersion = "1", "11"
	n.handleUpsert(objectKey("a"), object)
	n.labelNow(objectKey("a"))
	wait.Until(t, "they are written once more", func() bool { return script.recordedWrites() == "PATCH PATCH" })
	wait.Until(t, "they are not to be written again for a day", func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		return time.Until(n.own[objectKey("a")].labelAt) > relabelInterval/2
	})
	object.ResourceVersion = "12"
	n.handleUpsert(objectKey("a"), object)
	wait.Until(t, "it is left so", func() bool { return n.queue.Len() == 0 })
	if script.recordedWrites() != "PATCH PATCH" {
		t.Error(script.recordedWrites())
	}

	ep := newEndpoint(strings.Repeat("long.", 20)+"example", "a", 1)
	if got := labelsOf(ep); len(got) != 1 || got[v1alpha1.LabelService] != ep.Service.Name {
		t.Errorf("labels of a node with a long name: %v", got)
	}
}
