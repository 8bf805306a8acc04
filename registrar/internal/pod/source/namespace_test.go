package source

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A namespace's annotation sets the meshes to which its pods are exported, unless a pod overrides it. If the value is
// invalid or empty, pods still start and the last valid value applies. Pods outside the mesh do not inherit it, or
// their owners would get an event about an annotation that they never wrote.
func TestNamespaceExports(t *testing.T) {
	source, err := New(Config{Client: &kubernetes.Clientset{}, Namespaces: &metadata.Client{}, Node: "node1", Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	export := func(value string) map[string]string {
		return map[string]string{annotation.KeyExportTo: value, "other": "x"}
	}
	add := func(name string, labels, annotations map[string]string) {
		source.onPod(&corev1.Pod{Namespace: "shop", Name: name, UID: types.UID(name), Labels: labels, Annotations: annotations})
	}
	add("outside", nil, nil)
	add("by annotation", nil, map[string]string{annotation.KeyPorts: "8080"})
	add("by label", map[string]string{annotation.KeyManaged: "true"}, nil)
	add("own", nil, export("none"))
	add("own empty", nil, map[string]string{annotation.KeyPorts: "8080", annotation.KeyExportTo: ""})
	for _, tt := range []struct {
		annotations map[string]string
		want        string
		invalid     bool
	}{
		{export("mesh b"), "", true},
		{export("mesh-b"), "mesh-b", false},
		{export("mesh b"), "mesh-b", true},
		{export("mesh-c,"), "mesh-b", true},
		{export(""), "mesh-b", true},
		{export("none"), "none", false},
		{export(","), "none", true},
		{export("mesh-c"), "mesh-c", false},
		{nil, "", false},
		{export(""), "none", true},
	} {
		namespace, err := trimObject(&metav1.PartialObjectMetadata{Name: "shop", Annotations: tt.annotations})
		if err != nil {
			t.Fatal(err)
		}
		source.onNamespace(namespace)
		for pod, want := range map[string]string{"outside": "", "by annotation": tt.want, "by label": tt.want, "own": "none", "own empty": ""} {
			w, ok := source.Known("shop", pod, "")
			if !ok || w.Annotations[annotation.KeyExportTo] != want {
				t.Errorf("namespace %q, pod %s: %v %v, want %q", tt.annotations, pod, ok, w.Annotations, want)
			}
			if inherits := pod == "by annotation" || pod == "by label"; !w.ExportProblem.IsZero() != (inherits && tt.invalid) {
				t.Errorf("namespace %q, pod %s: problem %q", tt.annotations, pod, w.ExportProblem)
			}
		}
	}
}

// The first events of a pod and of its namespace come from two watches at the same time:
// the sink receives the pod in either order.
func TestPodBesideItsNamespace(t *testing.T) {
	pods := 5000
	if testing.Short() {
		pods /= 10
	}
	source, err := New(Config{Client: &kubernetes.Clientset{}, Namespaces: &metadata.Client{}, Node: "node1", Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	received := map[string]bool{}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		source.runWorker(t.Context(), func(_ context.Context, w model.Workload) { received[w.UID] = true })
	}()
	for i := range pods {
		name := fmt.Sprint(i)
		var both sync.WaitGroup
		both.Go(func() {
			source.onPod(&corev1.Pod{Namespace: name, Name: "p", UID: types.UID(name)})
		})
		both.Go(func() { source.onNamespace(&metav1.PartialObjectMetadata{Name: name}) })
		both.Wait()
	}
	source.queue.ShutDownWithDrain()
	<-ended
	for i := range pods {
		if !received[fmt.Sprint(i)] {
			t.Fatalf("the sink did not receive pod %d of %d", i, pods)
		}
	}
}
