package pluginpolicy

import (
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"k8s.io/client-go/discovery"
	"k8s.io/client-go/metadata"
	"k8s.io/client-go/tools/cache"

	kubewatch "github.com/portolan-mesh/portolan/registrar/internal/kube/watch"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The watcher finds CRDs that are installed later, and needs only the registrar's ClusterRole.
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
	server.Apply(t, "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: deny}}")
	wait.Until(t, "the missing permissions are reported", func() bool { return len(w.ListForbidden()) == 3 })
	role, err := os.ReadFile(repo.Path("registrar/deploy/rbac/registrar.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	server.Apply(t, string(role))
	expect("{default [CiliumNetworkPolicy default/deny]}")
	wait.Until(t, "no watch is forbidden", func() bool { return len(w.ListForbidden()) == 0 })

	server.Apply(t, "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: other, namespace: kube-system}}")
	expect("{kube-system [CiliumNetworkPolicy kube-system/other]}")
	server.Delete(t, "{apiVersion: cilium.io/v2, kind: CiliumNetworkPolicy, metadata: {name: other, namespace: kube-system}}")
	expect("{kube-system []}")
	server.Apply(t, "{apiVersion: policy.networking.k8s.io/v1alpha2, kind: ClusterNetworkPolicy, metadata: {name: all}}")
	expect("{ [ClusterNetworkPolicy all]}")

	server.Delete(t, cilium)
	expect("{default []}")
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

// A list replaces the policies of its kind, and reports each namespace that had or has any, with its first names.
func TestLists(t *testing.T) {
	t.Parallel()
	policies, k := table{}, kind{title: "Policy"}
	expect := func(want string, names ...cache.ObjectName) {
		t.Helper()
		if got := fmt.Sprint(policies.apply(k, kubewatch.Change[cache.ObjectName]{Complete: true, Objects: names})); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
	expect("[{a [Policy a/p]} {b [Policy b/p]}]", cache.NewObjectName("a", "p"), cache.NewObjectName("b", "p"))
	var many []cache.ObjectName
	for i := range 10 {
		many = append(many, cache.NewObjectName("a", fmt.Sprint(i)))
	}
	expect("[{a [Policy a/0 Policy a/1 Policy a/2]} {b []}]", many...)
}
