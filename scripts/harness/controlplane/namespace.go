package controlplane

import (
	"encoding/json"
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// CreateNamespace creates a namespace in which each of the labels is "true".
func (c *ControlPlane) CreateNamespace(tb testing.TB, name string, labels ...string) {
	tb.Helper()
	object := &corev1.Namespace{Name: name, Labels: map[string]string{}}
	for _, label := range labels {
		object.Labels[label] = "true"
	}
	if _, err := c.Client.CoreV1().Namespaces().Create(tb.Context(), object, metav1.CreateOptions{}); err != nil {
		tb.Fatal(err)
	}
}

// LabelNamespace sets a label of a namespace. An empty value removes the label.
func (c *ControlPlane) LabelNamespace(tb testing.TB, name, label, value string) {
	tb.Helper()
	c.patchNamespace(tb, name, encodeMetadataPatch(tb, "labels", map[string]string{label: value}))
}

// AnnotateNamespace changes annotations of a namespace in one update. An empty value removes the key.
func (c *ControlPlane) AnnotateNamespace(tb testing.TB, name string, annotations map[string]string) {
	tb.Helper()
	c.patchNamespace(tb, name, encodeMetadataPatch(tb, "annotations", annotations))
}

func (c *ControlPlane) patchNamespace(tb testing.TB, name string, patch []byte) {
	tb.Helper()
	if _, err := c.Client.CoreV1().Namespaces().Patch(tb.Context(), name, types.MergePatchType, patch, metav1.PatchOptions{}); err != nil {
		tb.Fatal(err)
	}
}

// encodeMetadataPatch returns a merge patch for the field labels or annotations, which removes the keys with empty values.
func encodeMetadataPatch(tb testing.TB, field string, values map[string]string) []byte {
	tb.Helper()
	changes := map[string]*string{}
	for key, value := range values {
		if changes[key] = nil; value != "" {
			changes[key] = &value
		}
	}
	encoded, err := json.Marshal(changes)
	if err != nil {
		tb.Fatal(err)
	}
	return fmt.Appendf(nil, `{"metadata": {%q: %s}}`, field, encoded)
}
