package pluginpolicy

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/discovery"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/tools/cache"

	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The watcher finds CRDs that are installed later, needs only the registrar's ClusterRole, and reports changed rules but no other
// update.
func TestWatcher(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	account := server.PodAccount(t, "portolan-system", "portolan-registrar", "node1")
	var mu sync.Mutex
	var states []string
	w := New(Config{
		Discovery: discovery.NewDiscoveryClientForConfigOrDie(account).RESTClient(), Objects: metadata.NewForConfigOrDie(account),
		Leaving: func() bool { return false }, Log: slog.New(slog.DiscardHandler),
		Sink: func(p model.PluginPolicies) { mu.Lock(); defer mu.Unlock(); states = append(states, fmt.Sprint(p)) },
	})
	var running sync.WaitGroup
	running.Go(func() { w.Run(t.Context()) })
	t.Cleanup(running.Wait)
	expect := func(want string) {
		t.Helper()
		wait.For(t, func() string {
			mu.Lock()
			defer mu.Unlock()
			if !slices.Equal(states, []string{want}) {
				return fmt.Sprintf("got %q, want %q", states, want)
			}
			states = nil
			return ""
		})
	}

	cilium := apiservertest.FormatStandIn("cilium.io/v2", "CiliumNetworkPolicy", "Namespaced")
	server.Apply(t, cilium)
	server.Apply(t, apiservertest.FormatStandIn("policy.networking.k8s.io/v1alpha1", "AdminNetworkPolicy", "Cluster"))
	server.Apply(t, apiservertest.FormatStandIn("policy.networking.k8s.io/v1alpha2", "ClusterNetworkPolicy", "Cluster"))
	const policy = "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: deny, labels: {team: %s}}, spec: {rule: %s}}"
	server.Apply(t, fmt.Sprintf(policy, "a", "a"))
	wait.Until(t, "the missing permissions are reported", func() bool { return len(w.ListForbidden()) == 3 })
	role, err := os.ReadFile(repo.Path("registrar/deploy/rbac/registrar.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	server.Apply(t, string(role))
	expect("{default [CiliumNetworkPolicy default/deny] true}")
	wait.Until(t, "no watch is forbidden", func() bool { return len(w.ListForbidden()) == 0 })

	server.Apply(t, fmt.Sprintf(policy, "b", "a"))
	client := dynamic.NewForConfigOrDie(server.Admin()).Resource(listKinds()[4].WithVersion("v2")).Namespace("default")
	if _, err := client.Patch(t.Context(), "deny", types.MergePatchType, []byte(`{"status": {"valid": true}}`), metav1.PatchOptions{}, "status"); err != nil {
		t.Fatal(err)
	}
	// This follows the two updates in the same watch, so they would have been reported before it.
	server.Apply(t, "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: other, namespace: kube-system}}")
	expect("{kube-system [CiliumNetworkPolicy kube-system/other] true}")
	server.Delete(t, "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: other, namespace: kube-system}}")
	expect("{kube-system [] true}")
	server.Apply(t, fmt.Sprintf(policy, "b", "b"))
	expect("{default [CiliumNetworkPolicy default/deny] true}")
	server.Apply(t, "{apiVersion: policy.networking.k8s.io/v1alpha2, kind: ClusterNetworkPolicy, metadata: {name: all}}")
	expect("{ [ClusterNetworkPolicy all] true}")

	server.Delete(t, cilium)
	expect("{default [] true}")
	wait.Until(t, "the watch of the removed CRD has stopped", func() bool { return slices.Contains(w.listUnwatched(), listKinds()[4]) })
	for _, k := range listKinds() {
		if rule := ruleOf(string(role), k.Group); !strings.Contains(rule, "["+k.Resource) && !strings.Contains(rule, " "+k.Resource) {
			t.Errorf("the ClusterRole lacks %s", k)
		}
	}
}

// ruleOf returns the line with the resources of an API group.
func ruleOf(role, group string) string {
	_, rest, _ := strings.Cut(role, group)
	return strings.Split(rest+"\n", "\n")[1]
}

// The first list counts as a change only if a policy's rules were written recently. A later list counts where it differs.
func TestLists(t *testing.T) {
	t.Parallel()
	newObject := func(namespace string, generation int64, subresource string) object {
		return readObject(&metav1.PartialObjectMetadata{
			Namespace: namespace, Name: "p", Generation: generation, CreationTimestamp: metav1.NewTime(time.Now().Add(-time.Hour)),
			ManagedFields: []metav1.ManagedFieldsEntry{{Time: new(metav1.Now()), Subresource: subresource}},
		})
	}
	policies, k := table{}, kind{title: "Policy"}
	expect := func(want string, objects ...object) {
		t.Helper()
		var got []string
		for _, state := range policies.apply(k, kubewatch.Change[object]{Complete: true, Objects: objects}) {
			got = append(got, fmt.Sprint(state))
		}
		if slices.Sort(got); strings.Join(got, " ") != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	old, edited := newObject("a", 1, "status"), newObject("b", 1, "")
	expect("{a [Policy a/p] false} {b [Policy b/p] true}", old, edited)
	expect("", old, edited)
	expect("{a [Policy a/p] true} {b [] true}", newObject("a", 2, "status"))
	var many []object
	for i := range 10 {
		many = append(many, object{name: cache.NewObjectName("a", fmt.Sprint(i)), revision: revision{generation: 1}})
	}
	expect("{a [Policy a/0 Policy a/1 Policy a/2] true}", many...)
}
