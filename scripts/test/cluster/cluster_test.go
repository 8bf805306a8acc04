package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	endpointv1alpha1 "github.com/portolan-mesh/portolan/api/endpoint/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

const (
	// meshNamespace is where the manifests install the mesh.
	meshNamespace = lab.MeshNamespace
	// waitTimeout limits every wait. A passing test never reaches it.
	waitTimeout = 90 * time.Second
	// pollInterval is the interval between two checks of a condition that has no event.
	pollInterval = 50 * time.Millisecond
)

// cluster is an administrator's access to the lab's Kubernetes with the mesh.
type cluster struct {
	lab    lab.Lab
	config *rest.Config
	client kubernetes.Interface
	// objects accesses objects of any resource.
	objects dynamic.Interface
}

// newCluster returns the cluster for one test.
func newCluster(t *testing.T) *cluster {
	t.Helper()
	l, err := openLab()
	if err != nil {
		t.Fatal(err)
	}
	c := &cluster{lab: l}
	if c.config, err = clientcmd.BuildConfigFromFlags("", filepath.Join(l.Dir, "kubeconfig")); err != nil {
		t.Fatal(err)
	}
	c.config.QPS = -1
	if c.client, err = kubernetes.NewForConfig(c.config); err != nil {
		t.Fatal(err)
	}
	if c.objects, err = dynamic.NewForConfig(c.config); err != nil {
		t.Fatal(err)
	}
	return c
}

// newScenario returns the cluster with new namespaces for one test. They are deleted when the
// test ends, after a dump if it has failed.
func newScenario(t *testing.T, namespaces ...string) *cluster {
	t.Helper()
	c := newCluster(t)
	for _, namespace := range namespaces {
		c.createNamespace(t, namespace)
	}
	c.dumpOnFailure(t)
	return c
}

// hasBridgeNetwork reports whether the lab has its default network. Only that network ignores NetworkPolicies, and
// runs kube-proxy with nftables instead of iptables.
func (c *cluster) hasBridgeNetwork(t *testing.T) bool {
	t.Helper()
	network, err := os.ReadFile(filepath.Join(c.lab.Dir, "network"))
	if err != nil {
		t.Fatal(err)
	}
	return strings.TrimSpace(string(network)) == "bridge"
}

// dumpOnFailure writes a dump if the test has failed. Call it after registering the cleanups that delete what the dump
// should show, because cleanups run in reverse order.
func (c *cluster) dumpOnFailure(t *testing.T) {
	t.Helper()
	t.Cleanup(func() {
		if t.Failed() {
			dumpState(t.Context(), c.lab, strings.ReplaceAll(t.Name(), "/", "-"))
		}
	})
}

// createNamespace creates a namespace for the test, and deletes it with its pods afterward.
func (c *cluster) createNamespace(t *testing.T, name string) {
	t.Helper()
	c.awaitNamespaceGone(t, name) // an earlier run in this lab may have used the name
	_, err := c.client.CoreV1().Namespaces().Create(t.Context(), &corev1.Namespace{Name: name}, metav1.CreateOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.deleteNamespace(context.WithoutCancel(t.Context()), t, name) })
}

// deleteNamespace deletes a namespace and waits until its pods and ServiceEndpoints are gone, which
// shows that the pods can be deleted. It deletes the pods itself, because the namespace controller
// starts only after 5 seconds.
func (c *cluster) deleteNamespace(ctx context.Context, t *testing.T, name string) {
	t.Helper()
	err := c.client.CoreV1().Namespaces().Delete(ctx, name, metav1.DeleteOptions{})
	if err != nil && !apierrors.IsNotFound(err) {
		t.Errorf("delete namespace %s: %v", name, err)
		return
	}
	if err := c.client.CoreV1().Pods(name).DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{}); err != nil {
		t.Errorf("delete the pods of %s: %v", name, err)
		return
	}
	wait.Within(t, waitTimeout, func() string {
		pods, errPods := c.listPods(ctx, name, "")
		endpoints, errEndpoints := c.listEndpoints(ctx, name)
		if err := errors.Join(errPods, errEndpoints); err != nil || len(pods)+len(endpoints) > 0 {
			return fmt.Sprintf("namespace %s still has %d pods and %d ServiceEndpoints (%v)", name, len(pods), len(endpoints), err)
		}
		return ""
	})
}

// awaitNamespaceGone waits until the namespace does not exist.
func (c *cluster) awaitNamespaceGone(t *testing.T, name string) {
	t.Helper()
	wait.Within(t, waitTimeout, func() string {
		_, err := c.client.CoreV1().Namespaces().Get(t.Context(), name, metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			return ""
		}
		return fmt.Sprintf("namespace %s still exists: %v", name, err)
	})
}

// kubectl runs kubectl as administrator and returns its output.
func (c *cluster) kubectl(t *testing.T, args ...string) string {
	t.Helper()
	out, err := c.kubectlInput(t.Context(), "", args...)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// kubectlInput runs kubectl with this standard input. An error contains the standard error.
func (c *cluster) kubectlInput(ctx context.Context, input string, args ...string) (string, error) {
	cmd := c.kubectlCommand(ctx, args...)
	var stdout, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(input), &stdout, &stderr
	if err := cmd.Run(); err != nil {
		return stdout.String(), fmt.Errorf("kubectl %s: %w: %s%s", strings.Join(args, " "), err, stdout.String(), stderr.String())
	}
	return stdout.String(), nil
}

// apply applies manifests to a namespace.
func (c *cluster) apply(t *testing.T, namespace, manifests string) {
	t.Helper()
	if _, err := c.kubectlInput(t.Context(), manifests, "-n", namespace, "apply", "-f", "-"); err != nil {
		t.Fatal(err)
	}
}

// listPods lists the pods of a label selector, by name.
func (c *cluster) listPods(ctx context.Context, namespace, selector string) ([]corev1.Pod, error) {
	list, err := c.client.CoreV1().Pods(namespace).List(ctx, metav1.ListOptions{LabelSelector: selector})
	if err != nil {
		return nil, err
	}
	slices.SortFunc(list.Items, func(a, b corev1.Pod) int { return strings.Compare(a.Name, b.Name) })
	return list.Items, nil
}

// awaitPods waits until the selector matches exactly this number of pods, all of them Ready
// and none terminating, and returns them.
func (c *cluster) awaitPods(t *testing.T, namespace, selector string, want int) []corev1.Pod {
	t.Helper()
	var pods []corev1.Pod
	wait.Within(t, waitTimeout, func() string {
		var err error
		if pods, err = c.listPods(t.Context(), namespace, selector); err != nil {
			return err.Error()
		}
		ready := 0
		for i := range pods {
			if isReady(&pods[i]) {
				ready++
			}
		}
		if ready == want && len(pods) == want {
			return ""
		}
		return fmt.Sprintf("%d of %d pods of %s in %s are Ready, want %d: %s", ready, len(pods), selector, namespace, want, describeUnready(pods))
	})
	return pods
}

// isReady reports whether a pod is Ready and not terminating.
func isReady(pod *corev1.Pod) bool {
	if pod.DeletionTimestamp != nil || pod.Status.PodIP == "" {
		return false
	}
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodReady && c.Status == corev1.ConditionTrue
	})
}

// describeUnready describes the pods that are not Ready.
func describeUnready(pods []corev1.Pod) string {
	var all []string
	for i := range pods {
		pod := &pods[i]
		if isReady(pod) {
			continue
		}
		state := string(pod.Status.Phase)
		if pod.DeletionTimestamp != nil {
			state = "terminating"
		}
		for _, status := range pod.Status.ContainerStatuses {
			if status.State.Waiting != nil {
				state += " " + status.State.Waiting.Reason
			}
		}
		all = append(all, pod.Name+" "+state)
	}
	return strings.Join(all, ", ")
}

// podOnNode returns the first of pods that runs on a node.
func podOnNode(t *testing.T, pods []corev1.Pod, node string) *corev1.Pod {
	t.Helper()
	for i := range pods {
		if pods[i].Spec.NodeName == node {
			return &pods[i]
		}
	}
	t.Fatalf("no pod on %s", node)
	return nil
}

// endpointResource returns the API resource of ServiceEndpoints.
func endpointResource() schema.GroupVersionResource {
	return schema.GroupVersionResource{
		Group: endpointv1alpha1.Group, Version: endpointv1alpha1.Version, Resource: endpointv1alpha1.Resource,
	}
}

// listEndpoints lists the ServiceEndpoints of a namespace ("" is all).
func (c *cluster) listEndpoints(ctx context.Context, namespace string) ([]endpointv1alpha1.ServiceEndpoint, error) {
	list, err := c.objects.Resource(endpointResource()).Namespace(namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	all := make([]endpointv1alpha1.ServiceEndpoint, len(list.Items))
	for i := range list.Items {
		if err := runtime.DefaultUnstructuredConverter.FromUnstructured(list.Items[i].Object, &all[i]); err != nil {
			return nil, fmt.Errorf("read ServiceEndpoint %s: %w", list.Items[i].GetName(), err)
		}
	}
	return all, nil
}

// logChecked logs what a scenario has checked, unless it has failed.
func logChecked(t *testing.T, format string, args ...any) {
	t.Helper()
	if t.Failed() {
		return
	}
	t.Logf("checked: "+format, args...)
}
