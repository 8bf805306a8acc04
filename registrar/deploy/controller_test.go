package deploy_test

import (
	"log/slog"
	"slices"
	"strings"
	"testing"

	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	clientgo "k8s.io/client-go/kubernetes"
	"k8s.io/client-go/metadata"

	endpointv1alpha1 "github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/nodefailure"
	registrykubernetes "github.com/portolan-mesh/portolan/registrar/internal/mesh/registry/kubernetes"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// With the manifests' permissions, the controller removes the ServiceEndpoints of an unreachable node once most
// kubelets report. If only the node's kubelet has failed, its registrar writes them again and they stay. Other nodes
// are not affected. Leases of deleted Nodes do not count.
func (m installation) testUnreachableNodes(t *testing.T) {
	t.Parallel()
	server := m.server
	admin := clientgo.NewForConfigOrDie(server.Admin())
	if _, err := admin.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{Name: "shop"}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	all := metadata.NewForConfigOrDie(server.Admin()).Resource(endpointv1alpha1.GroupVersion().WithResource(endpointv1alpha1.Resource))
	uids := func() map[string]string { // object UIDs by node
		t.Helper()
		list, err := all.List(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		out := map[string]string{}
		for _, e := range list.Items {
			out[e.Labels[endpointv1alpha1.LabelNode]] = string(e.UID)
		}
		return out
	}
	nodes := []string{"failed", "only-the-kubelet", "a", "b"}
	registrars := map[string]*registrykubernetes.Backend{}
	for i, node := range nodes {
		registrars[node] = openRegistry(t, server.PodAccount(t, namespace, "portolan-registrar", node), node)
		if err := registrars[node].Publish(t.Context(), healthyPod(node, "payments", i)); err != nil {
			t.Fatal(err)
		}
	}
	wait.For(t, func() string { return describeMismatch("nodes with ServiceEndpoints", len(uids()), len(nodes)) })
	before := uids()
	if err := registrars["failed"].Close(); err != nil {
		t.Fatal(err)
	}
	for _, node := range append([]string{"deleted-1", "deleted-2", "deleted-3"}, nodes...) {
		renewLease(t, admin, node)
	}
	for _, node := range nodes {
		setReady(t, admin, node, node == "a" || node == "b")
	}

	account := server.PodAccount(t, namespace, "portolan-controller", "a")
	log := make(logLines, 1)
	remover := nodefailure.New(nodefailure.Config{
		Core: clientgo.NewForConfigOrDie(account).CoreV1().RESTClient(), Objects: metadata.NewForConfigOrDie(account), Log: slog.New(slog.NewTextHandler(log, nil)),
	})
	stopped := make(chan struct{})
	t.Cleanup(func() { <-stopped })
	go func() {
		defer close(stopped)
		remover.Run(t.Context())
	}()
	if line := <-log; !strings.Contains(line, "more than half") || uids()["failed"] != before["failed"] {
		t.Errorf("while no kubelet reports: %s", line)
	}
	wait.For(t, func() string {
		renewLease(t, admin, "a")
		renewLease(t, admin, "b")
		now := uids()
		switch {
		case now["failed"] != "":
			return "the endpoint of the failed node is still there"
		case now["only-the-kubelet"] == "" || now["only-the-kubelet"] == before["only-the-kubelet"]:
			return "the registrar without a kubelet has not written its endpoint again"
		}
		return ""
	})
	if now := uids(); now["a"] != before["a"] || now["b"] != before["b"] {
		t.Errorf("endpoints of reachable nodes were %v, are %v", before, now)
	}
}

// logLines holds the oldest unread log line.
type logLines chan string

// Write implements io.Writer.
func (l logLines) Write(line []byte) (int, error) {
	select {
	case l <- string(line):
	default:
	}
	return len(line), nil
}

// If the node that runs both signer, controller or federation pods fails, replacements start soon.
func TestBothOnFailedNode(t *testing.T) {
	t.Parallel()
	pods := renderWorkloads(t, writeOverlay(t, "federation"))
	for _, name := range []string{"portolan-signer", "portolan-controller", "portolan-federation"} {
		for _, taint := range []string{corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable} {
			if !slices.ContainsFunc(pods[name].Tolerations, func(o corev1.Toleration) bool {
				return o.Key == taint && o.TolerationSeconds != nil && *o.TolerationSeconds <= 10
			}) {
				t.Errorf("%s stays for minutes on a node with the taint %s", name, taint)
			}
		}
	}
}

// setReady sets the Ready condition as the node controller does. It is Unknown if the kubelet does not report.
func setReady(t *testing.T, admin clientgo.Interface, name string, reports bool) {
	t.Helper()
	node, err := admin.CoreV1().Nodes().Get(t.Context(), name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	status := corev1.ConditionUnknown
	if reports {
		status = corev1.ConditionTrue
	}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: status, LastTransitionTime: metav1.Now()}}
	if _, err := admin.CoreV1().Nodes().UpdateStatus(t.Context(), node, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
}

// renewLease renews the Lease of a node as its kubelet does.
func renewLease(t *testing.T, admin clientgo.Interface, node string) {
	t.Helper()
	now := metav1.NowMicro()
	leases := admin.CoordinationV1().Leases(corev1.NamespaceNodeLease)
	lease, err := leases.Get(t.Context(), node, metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		_, err = leases.Create(t.Context(), &coordinationv1.Lease{Name: node, Spec: coordinationv1.LeaseSpec{RenewTime: &now}}, metav1.CreateOptions{})
	} else if err == nil {
		lease.Spec.RenewTime = &now
		_, err = leases.Update(t.Context(), lease, metav1.UpdateOptions{})
	}
	if err != nil {
		t.Fatal(err)
	}
}
