package kubernetes

import (
	"reflect"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A changed object has no managedFields, loses the fields that its record has lost, and keeps what other clients added
// to its metadata. An earlier release, which only applies, can still replace its whole spec.
func TestUpdateClearsManagedFields(t *testing.T) {
	c := reuseCluster(t)
	n, key := newNode(t, "n1", c.server.Admin()), objectKey("a")
	n.awaitFresh(t)
	ep := newEndpoint("n1", "a", 1)
	must(t, n.Publish(t.Context(), ep))
	n.awaitWritten(t)
	edited, err := c.raw.Resource(v1alpha1.GroupVersion().WithResource(v1alpha1.Resource)).Namespace(key.Namespace).
		Patch(t.Context(), key.Name, types.MergePatchType,
			[]byte(`{"metadata": {"labels": {"team": "a", "`+v1alpha1.LabelNode+`": null}, "annotations": {"note": "b"}}}`), metav1.PatchOptions{})
	must(t, err)
	wait.Until(t, "the registrar has read the edit", func() bool {
		n.mu.Lock()
		defer n.mu.Unlock()
		return n.own[key].have.ResourceVersion == edited.GetResourceVersion()
	})

	ep.Generation, ep.Metadata = 2, nil
	must(t, n.Publish(t.Context(), ep))
	n.awaitWritten(t)
	got := c.listObjects(t)[key.Name]
	if got.ManagedFields != nil || got.Spec.Metadata != nil || !hasLabels(&got, labelsOf(ep)) || got.Labels["team"] != "a" || got.Annotations["note"] != "b" {
		t.Errorf("after a change, the object is %+v", got)
	}

	must(t, n.Close())
	ep.Generation, ep.Ports = 3, ep.Ports[1:2]
	older := olderObject(t, ep)
	applied, err := c.objects.apply(t.Context(), older)
	must(t, err)
	if !reflect.DeepEqual(applied.Spec, older.Spec) {
		t.Errorf("after an apply, the spec is %+v, want %+v", applied.Spec, older.Spec)
	}
}

// An update creates the object again if it was deleted and the watch has not reported that yet.
func TestUpdateOfDeletedObject(t *testing.T) {
	c := reuseCluster(t)
	object, err := objectOf(newEndpoint("n2", "a", 1), "")
	must(t, err)
	_, err = newNode(t, "n1", c.server.Admin()).updateOrCreate(t.Context(), object, object)
	must(t, err)
	if got := c.listObjects(t)[object.Name]; !hasLabels(&got, object.Labels) {
		t.Errorf("the object is %+v", got)
	}
}
