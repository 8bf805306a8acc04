package source_test

import (
	"context"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	podsource "github.com/portolan-mesh/portolan/registrar/internal/pod/source"
)

// A warning becomes an event of the pod with its UID, by which kubectl finds it. A message
// that is too long is cut between two characters.
func TestReport(t *testing.T) {
	t.Parallel()
	server := shared.Server(t)
	shop, node := server.UniqueName("shop"), server.UniqueName("node")
	client := kubernetes.NewForConfigOrDie(server.Admin())
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	must(t)(client.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{Name: shop}, metav1.CreateOptions{}))
	selector := fields.SelectorFromSet(fields.Set{"involvedObject.kind": "Pod", "involvedObject.uid": "u1"}).String()
	watch, err := client.CoreV1().Events(shop).Watch(ctx, metav1.ListOptions{FieldSelector: selector})
	if err != nil {
		t.Fatal(err)
	}
	defer watch.Stop()

	r := podsource.NewReporter(client, node)
	defer r.Close()
	w := model.Workload{Namespace: shop, Name: "payments-1", ObjectUID: "u1"}
	r.Report(w, "InvalidAnnotation", "the port is no port")
	r.Report(w, "InvalidAnnotation", strings.Repeat("ä", 2000))
	for _, want := range []string{"the port is no port", strings.Repeat("ä", 512)} {
		select {
		case e := <-watch.ResultChan():
			event, ok := e.Object.(*corev1.Event)
			if !ok || event.Message != want || event.Type != corev1.EventTypeWarning || event.InvolvedObject.Name != "payments-1" || event.Source.Host != node {
				t.Errorf("event %+v, want the message %q", e.Object, want)
			}
		case <-ctx.Done():
			t.Fatal("no event")
		}
	}

	nodes, err := client.CoreV1().Events(metav1.NamespaceDefault).Watch(ctx, metav1.ListOptions{FieldSelector: "involvedObject.kind=Node,involvedObject.name=" + node})
	if err != nil {
		t.Fatal(err)
	}
	defer nodes.Stop()
	r.ReportNode(node, "PluginNotChained", "no configuration")
	select {
	case e := <-nodes.ResultChan():
		if event, ok := e.Object.(*corev1.Event); !ok || event.Message != "no configuration" || event.InvolvedObject.Name != node || string(event.InvolvedObject.UID) != node {
			t.Errorf("event of the node %+v", e.Object)
		}
	case <-ctx.Done():
		t.Fatal("no event of the node")
	}
}
