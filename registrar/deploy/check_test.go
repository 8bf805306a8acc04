package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	plugin "github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// connectPlugin connects to the server as `kubectl portolan` does, through the real kubectl with these flags.
func connectPlugin(t *testing.T, server *apiservertest.Server, namespace, flags string) *plugin.Cluster {
	t.Helper()
	admin, dir := server.Admin(), t.TempDir()
	ca, program := filepath.Join(dir, "ca.pem"), filepath.Join(dir, "kubectl")
	script := fmt.Sprintf("#!/bin/sh\nexec %q kubectl --cache-dir=%q --server=%q --token=%q --certificate-authority=%q %s \"$@\"\n",
		programtest.Binary(t, "HYPERKUBE", "hyperkube"), dir, admin.Host, admin.BearerToken, ca, flags)
	if err := os.WriteFile(ca, admin.CAData, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(program, []byte(script), 0o700); err != nil {
		t.Fatal(err)
	}
	return &plugin.Cluster{Program: program, Kubeconfig: os.DevNull, Namespace: namespace}
}

// The check reports each workload for which a node could pull the default image name. It reports none for an
// overlay that uses the imported-image component or its own registry.
func TestCheckImage(t *testing.T) {
	t.Parallel()
	server := shared.Server(t)
	namespace := server.UniqueName("mesh")
	c := connectPlugin(t, server, namespace, "")
	withText := func(text string, components ...string) string {
		dir := writeOverlay(t, components...)
		addText(t, dir, text+"\n")
		return dir
	}
	all := []string{"daemonset/portolan-dataplane", "daemonset/portolan-registrar", "deployment/portolan-controller", "deployment/portolan-signer"}
	const pullInit = `patches:
- target: {kind: DaemonSet, name: portolan-dataplane}
  patch: '[{"op": "replace", "path": "/spec/template/spec/initContainers/0/imagePullPolicy", "value": "Always"}]'`
	for _, tt := range []struct {
		name, dir string
		want      []string
	}{
		{"the base", ".", all},
		{"deploy-imported", repo.Path("registrar/deploy-imported"), nil},
		{"the full name with a tag", withText("images: [{name: portolan/registrar, newName: docker.io/portolan/registrar, newTag: v1}]"), all},
		{"a digest", withText("images: [{name: portolan/registrar, digest: 'sha256:" + strings.Repeat("a", 64) + "'}]"), nil},
		{"another registry", withText("images: [{name: portolan/registrar, newName: registry.example.org/portolan/registrar}]"), nil},
		{"only an init container", withText(pullInit, "imported-image"), all[:1]},
		{"the quick start", repo.Path("scripts/lab/deploy"), nil},
		{"the lab with federation", repo.Path("scripts/lab/deploy-federation"), nil},
	} {
		applyInNamespace(t, server, tt.dir, namespace)
		if got, err := c.ReadOwnWorkloads(t.Context()); err != nil || !slices.Equal(got.Pulling, tt.want) {
			t.Errorf("%s: got %q, %v, want %q", tt.name, got.Pulling, err, tt.want)
		}
	}
	if _, err := connectPlugin(t, server, namespace, "--as=nobody").ReadOwnWorkloads(t.Context()); err == nil || !strings.Contains(err.Error(), "forbidden") {
		t.Errorf("without permission: %v", err)
	}
}

// The imported-image component sets Never on exactly the containers that use the mesh's image, even after components
// that add or remove workloads. Nodes must still pull Envoy.
func TestImportedImage(t *testing.T) {
	t.Parallel()
	for name, pod := range renderWorkloads(t, writeOverlay(t, "k3s", "spire", "federation", "imported-image")) {
		for _, c := range slices.Concat(pod.InitContainers, pod.Containers) {
			if (c.Image == plugin.DefaultImage) != (c.ImagePullPolicy == corev1.PullNever) {
				t.Errorf("%s: container %s has image %s with policy %q", name, c.Name, c.Image, c.ImagePullPolicy)
			}
		}
	}
}

// parseResources parses a list such as "cpu=1 memory=1Gi".
func parseResources(text string) corev1.ResourceList {
	list := corev1.ResourceList{}
	for field := range strings.FieldsSeq(text) {
		name, quantity, _ := strings.Cut(field, "=")
		list[corev1.ResourceName(name)] = resource.MustParse(quantity)
	}
	return list
}

// The check names the nodes on which a second pod of the real data plane does not fit, counting as the
// scheduler does, over more than one page of pods.
func TestCheckCapacity(t *testing.T) {
	t.Parallel()
	server := shared.Server(t)
	namespace := server.UniqueName("mesh")
	applyInNamespace(t, server, ".", namespace)
	kubectl(t, server, "kubectl create serviceaccount -n "+namespace+" default")
	admin, create := kubernetes.NewForConfigOrDie(server.Admin()), metav1.CreateOptions{}
	must := func(_ metav1.Object, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	must(admin.NodeV1().RuntimeClasses().Create(t.Context(), &nodev1.RuntimeClass{
		Name: namespace, Handler: "vm", Overhead: &nodev1.Overhead{PodFixed: parseResources("memory=1Mi")},
	}, create))
	addPod := func(node string, spec corev1.PodSpec, labels map[string]string, phase corev1.PodPhase) (name string) {
		t.Helper()
		spec.NodeName, spec.PriorityClassName = node, ""
		pods := admin.CoreV1().Pods(namespace)
		pod, err := pods.Create(t.Context(), &corev1.Pod{GenerateName: node + "-", Labels: labels, Spec: spec}, create)
		must(pod, err)
		if phase != "" {
			pod.Status.Phase = phase
			must(pods.UpdateStatus(t.Context(), pod, metav1.UpdateOptions{}))
		}
		return pod.Name
	}
	containers := func(name, requests string) []corev1.Container {
		return []corev1.Container{{Name: name, Image: "app", Resources: corev1.ResourceRequirements{Requests: parseResources(requests)}}}
	}
	// Each node has 1 core and 1 GiB. Two data plane pods take 240m and 384Mi, as docs/operate/upgrade.md says.
	fits, small := containers("app", "cpu=760m memory=640Mi"), containers("init", "cpu=1m")
	sidecar := containers("sidecar", "cpu=1m")
	sidecar[0].RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
	dataPlane := renderWorkloads(t, ".")["portolan-dataplane"]
	var want []plugin.FullNode
	for _, tt := range []struct {
		node             string // in alphabetical order
		dataPlanes, apps int
		app              corev1.PodSpec
		phase            corev1.PodPhase
		lacks            string
	}{
		{"both", 1, 1, corev1.PodSpec{Containers: containers("app", "cpu=761m memory=641Mi")}, "", "cpu memory"},
		{"exact", 1, 1, corev1.PodSpec{Containers: fits}, "", ""},
		{"failed", 1, 2, corev1.PodSpec{Containers: fits}, corev1.PodFailed, ""},
		{"init-large", 1, 1, corev1.PodSpec{Containers: fits, InitContainers: containers("init", "cpu=761m")}, "", "cpu"},
		{"init-small", 1, 1, corev1.PodSpec{Containers: fits, InitContainers: small}, "", ""},
		{"many", 1, 509, corev1.PodSpec{Containers: containers("app", "")}, "", "pods"},
		{"outside", 0, 2, corev1.PodSpec{Containers: fits}, "", ""},
		{"overhead", 1, 1, corev1.PodSpec{Containers: fits, RuntimeClassName: &namespace}, "", "memory"},
		{"rolling", 2, 1, corev1.PodSpec{Containers: fits}, "", ""},
		{"sidecar", 1, 1, corev1.PodSpec{Containers: fits, InitContainers: sidecar}, "", "cpu"},
		{"succeeded", 1, 2, corev1.PodSpec{Containers: fits}, corev1.PodSucceeded, ""},
		{"terminating", 2, 1, corev1.PodSpec{Containers: fits}, "", "cpu memory"}, // an old Envoy keeps its requests
	} {
		node := namespace + "-" + tt.node
		must(admin.CoreV1().Nodes().Create(t.Context(), &corev1.Node{
			Name: node, Status: corev1.NodeStatus{Allocatable: parseResources("cpu=1 memory=1Gi pods=510")},
		}, create))
		for i := range tt.dataPlanes {
			name := addPod(node, dataPlane, map[string]string{"app.kubernetes.io/name": "portolan-dataplane"}, "")
			if i == 0 && tt.node == "terminating" {
				must(nil, admin.CoreV1().Pods(namespace).Delete(t.Context(), name, metav1.DeleteOptions{}))
			}
		}
		for range tt.apps {
			addPod(node, tt.app, nil, tt.phase)
		}
		if tt.lacks != "" {
			want = append(want, plugin.FullNode{Name: node, Lacks: strings.Fields(tt.lacks)})
		}
	}
	got, err := connectPlugin(t, server, namespace, "").FullNodes(t.Context())
	if diff := cmp.Diff(want, got); err != nil || diff != "" {
		t.Errorf("%v, -want +got:\n%s", err, diff)
	}

	restricted := connectPlugin(t, server, namespace, "--as="+namespace)
	if _, err := restricted.FullNodes(t.Context()); err == nil || !strings.Contains(err.Error(), "pods is forbidden") {
		t.Errorf("without permission for pods: %v", err)
	}
	kubectl(t, server, fmt.Sprintf("kubectl create clusterrole %s --verb=list --resource=pods; kubectl create clusterrolebinding %[1]s --clusterrole=%[1]s --user=%[1]s", namespace))
	if got, err := restricted.FullNodes(t.Context()); got != nil || err == nil || !strings.Contains(err.Error(), "is forbidden") {
		t.Errorf("without permission for nodes: %v, %v", got, err)
	}
}
