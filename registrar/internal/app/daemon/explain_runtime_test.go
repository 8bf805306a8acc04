package daemon

import (
	"log/slog"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/fake"
	metadatafake "k8s.io/client-go/metadata/fake"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
	podsource "github.com/portolan-mesh/portolan/registrar/internal/pod/source"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The facts of a call include the runtime classes of the caller and of the service's pods on this node.
func TestExplainLocalRuntimeClasses(t *testing.T) {
	sandboxed := func(name, class string) *corev1.Pod {
		return &corev1.Pod{Namespace: "default", Name: name, Spec: corev1.PodSpec{NodeName: "node1", RuntimeClassName: &class}}
	}
	api := fake.NewClientset(sandboxed("checkout-1", "gvisor"), sandboxed("payments-1", "kata"))
	source, err := podsource.New(podsource.Config{
		Client: api, Namespaces: metadatafake.NewSimpleMetadataClient(metadatafake.NewTestScheme()), Node: "node1", Log: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	netns := netnstest.New(t)
	r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{newClientPod(netns.Path)} })
	r.cluster = &cluster{client: api, source: source, plugins: newIdlePlugins(t), reporter: podsource.NewReporter(api, "node1")}
	r.start(t)
	ep := newRecord(newPod("payments", "10.2.0.1", ""), "")
	ep.PodName, ep.Service.Name, ep.Node = "payments-1", "payments", "node1"
	publishRecords(t, r, ep)
	wait.Until(t, "the service and both pods are known", func() bool { return r.publisher.Count() == 1 && len(source.RuntimeClasses()) == 2 })
	facts, err := r.collectFacts(t.Context(), "checkout-1", "payments")
	if err != nil || facts.Caller.RuntimeClass != "gvisor" || len(facts.Pods) != 1 || facts.Pods[0].RuntimeClass != "kata" {
		t.Errorf("got %+v, %v", facts, err)
	}
}
