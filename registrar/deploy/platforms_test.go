package deploy_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/registrar/internal/installer"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
)

// runtimePaths are the paths of a node's container runtime.
type runtimePaths struct{ conf, bin, socket, netns string }

// Every distribution's component sets its runtime's paths in the registrar's flags, mounts and volumes. The `folders`
// component does the same with a user's settings. A real API server accepts each result.
func TestRuntimePaths(t *testing.T) {
	t.Parallel()
	server := shared.Server(t)
	admin, err := kubernetes.NewForConfig(server.Admin())
	if err != nil {
		t.Fatal(err)
	}
	const containerd, netns = "/run/containerd/containerd.sock", "/run/netns"
	for _, tt := range []struct {
		component, settings string
		want                runtimePaths
	}{
		{"", "", runtimePaths{"/etc/cni/net.d", "/opt/cni/bin", containerd, netns}},
		{"gke", "", runtimePaths{"/etc/cni/net.d", "/home/kubernetes/bin", containerd, netns}},
		{"k3s", "", runtimePaths{"/var/lib/rancher/k3s/agent/etc/cni/net.d", "/var/lib/rancher/k3s/data/cni", "/run/k3s/containerd/containerd.sock", netns}},
		{"microk8s", "", runtimePaths{
			"/var/snap/microk8s/current/args/cni-network", "/var/snap/microk8s/current/opt/cni/bin", "/var/snap/microk8s/common/run/containerd.sock", netns,
		}},
		{"crio", "", runtimePaths{"/etc/cni/net.d", "/opt/cni/bin", "/run/crio/crio.sock", netns}},
		{"openshift", "", runtimePaths{"/etc/kubernetes/cni/net.d", "/var/lib/cni/bin", "/run/crio/crio.sock", netns}},
		{"federation-loadbalancer", "", runtimePaths{"/etc/cni/net.d", "/opt/cni/bin", containerd, netns}},
		{"folders", "cniConfDir=/a/net.d, cniBinDir=/a/bin, criSocket=/a/run/cri.sock, criSocketDir=/a/run, runtimeNetnsDir=/a/netns", runtimePaths{"/a/net.d", "/a/bin", "/a/run/cri.sock", "/a/netns"}},
		{"folders", "runtimeNetnsDir=/var/run/netns", runtimePaths{"/etc/cni/net.d", "/opt/cni/bin", containerd, "/var/run/netns"}},
		// Both include the `folders` component.
		{"openshift crio", "runtimeNetnsDir=/a/netns", runtimePaths{"/etc/kubernetes/cni/net.d", "/var/lib/cni/bin", "/run/crio/crio.sock", "/a/netns"}},
	} {
		t.Run("component "+tt.component, func(t *testing.T) {
			t.Parallel()
			dir, namespace := ".", server.UniqueName("mesh")
			if tt.component != "" {
				dir = writeOverlay(t, strings.Fields(tt.component)...)
			}
			if tt.settings != "" {
				addSettings(t, dir, tt.settings)
			}
			applyInNamespace(t, server, dir, namespace)
			settings, err := admin.CoreV1().ConfigMaps(namespace).Get(t.Context(), "portolan", metav1.GetOptions{})
			if err != nil {
				t.Fatal(err)
			}
			sets, err := admin.AppsV1().DaemonSets(namespace).List(t.Context(), metav1.ListOptions{})
			if err != nil {
				t.Fatal(err)
			}
			if len(sets.Items) != 2 {
				t.Errorf("%d DaemonSets, want 2", len(sets.Items))
			}
			for _, ds := range sets.Items {
				wantRuntimePaths(t, ds, settings.Data, tt.want)
				if ds.Name == "portolan-dataplane" {
					wantDataplane(t, ds.Spec.Template.Spec)
				}
			}
			for _, d := range installer.Distributions() {
				if strings.EqualFold(d.Name, tt.component) && (d.ConfDir != tt.want.conf || d.BinDir != tt.want.bin) {
					t.Errorf("the installer names other directories: %+v", d)
				}
			}
		})
	}
}

// On OpenShift, each account of the mesh may use the constraints that its pods need.
func TestConstraints(t *testing.T) {
	t.Parallel()
	server := shared.Server(t)
	namespace := server.UniqueName("mesh")
	applyInNamespace(t, server, writeOverlay(t, "openshift"), namespace)
	admin, err := kubernetes.NewForConfig(server.Admin())
	if err != nil {
		t.Fatal(err)
	}
	bindings, err := admin.RbacV1().RoleBindings(namespace).List(t.Context(), metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]string{}
	for _, b := range bindings.Items {
		if constraints, ok := strings.CutPrefix(b.RoleRef.Name, "system:openshift:scc:"); ok {
			for _, s := range b.Subjects {
				got[s.Namespace+"/"+s.Name] = constraints
			}
		}
	}
	want := map[string]string{
		namespace + "/portolan-registrar": "privileged", namespace + "/portolan-dataplane": "privileged",
		namespace + "/portolan-signer": "hostnetwork-v2", namespace + "/portolan-federation": "nonroot-v2",
	}
	if d := cmp.Diff(want, got); d != "" {
		t.Errorf("constraints (-want +got):\n%s", d)
	}
	for _, name := range []string{"portolan-signer", "portolan-controller"} {
		deployment, err := admin.AppsV1().Deployments(namespace).Get(t.Context(), name, metav1.GetOptions{})
		if err != nil {
			t.Fatal(err)
		}
		if user := deployment.Spec.Template.Spec.Containers[0].SecurityContext.RunAsUser; user != nil {
			t.Errorf("%s runs as %d, which is in no namespace's range", name, *user)
		}
	}
}

// wantRuntimePaths checks that a DaemonSet mounts each runtime directory at its host path, and that the registrar's
// flags name it.
func wantRuntimePaths(t *testing.T, ds appsv1.DaemonSet, settings map[string]string, want runtimePaths) {
	t.Helper()
	pod := ds.Spec.Template.Spec
	mounted := []string{want.netns}
	if ds.Name == "portolan-registrar" {
		mounted = append(mounted, want.conf, want.bin, filepath.Dir(want.socket))
		for flag, dir := range map[string]string{"cni-conf-dir": want.conf, "cni-bin-dir": want.bin, "cri-socket": want.socket} {
			if got := settings[settingOfFlag(pod.Containers[0], flag)]; got != dir {
				t.Errorf("--%s is %q, want %s", flag, got, dir)
			}
		}
	}
	for _, c := range slices.Concat(pod.Containers, pod.InitContainers) {
		if c.Name == "bootstrap" { // it enters no network namespace
			continue
		}
		for _, dir := range mounted {
			m := slices.IndexFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == dir })
			if m < 0 {
				t.Errorf("%s of %s does not have %s mounted", c.Name, ds.Name, dir)
				continue
			}
			v := slices.IndexFunc(pod.Volumes, func(v corev1.Volume) bool { return v.Name == c.VolumeMounts[m].Name })
			if got := pod.Volumes[v].HostPath.Path; got != dir {
				t.Errorf("%s of %s is the node's %s", dir, ds.Name, got)
			}
		}
	}
}

// wantDataplane checks that Envoy can start next to another Envoy on the host network, such as Cilium's, and that
// SELinux lets its pod enter other pods' network namespaces.
func wantDataplane(t *testing.T, pod corev1.PodSpec) {
	t.Helper()
	envoy := slices.IndexFunc(pod.Containers, func(c corev1.Container) bool { return c.Name == "envoy" })
	if args := pod.Containers[envoy].Args; !slices.Contains(args, "--disable-hot-restart") {
		t.Errorf("Envoy's arguments are %q", args)
	}
	if pod.SecurityContext.SELinuxOptions == nil || pod.SecurityContext.SELinuxOptions.Type != "spc_t" {
		t.Errorf("security context %+v", pod.SecurityContext)
	}
}

// addSettings adds settings to an overlay, as a user does.
func addSettings(t *testing.T, dir, settings string) {
	t.Helper()
	addText(t, dir, "configMapGenerator: [{name: portolan, behavior: merge, literals: ["+settings+"]}]\n")
}

// addText adds text to the kustomization of an overlay.
func addText(t *testing.T, dir, text string) {
	t.Helper()
	f, err := os.OpenFile(filepath.Join(dir, "kustomization.yaml"), os.O_APPEND|os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	if _, err := f.WriteString(text); err != nil {
		t.Fatal(err)
	}
}

// With the gke component, the mesh's pods are admitted in clusters where critical pods need a quota.
func TestCriticalPods(t *testing.T) {
	t.Parallel()
	config := filepath.Join(t.TempDir(), "admission.yaml")
	err := os.WriteFile(config, []byte(`
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: ResourceQuota
  configuration:
    apiVersion: apiserver.config.k8s.io/v1
    kind: ResourceQuotaConfiguration
    limitedResources:
    - resource: pods
      matchScopes: [{scopeName: PriorityClass, operator: In, values: [system-node-critical, system-cluster-critical]}]
`), 0o600)
	if err != nil {
		t.Fatal(err)
	}
	server := apiservertest.Start(t, "--admission-control-config-file="+config)
	admin, err := kubernetes.NewForConfig(server.Admin())
	if err != nil {
		t.Fatal(err)
	}
	create := func(priority string) error {
		_, err := admin.CoreV1().Pods(namespace).Create(t.Context(), &corev1.Pod{
			GenerateName: "test-",
			Spec: corev1.PodSpec{
				ServiceAccountName: "portolan-registrar", PriorityClassName: priority, Containers: []corev1.Container{{Name: "c", Image: "i"}},
			},
		}, metav1.CreateOptions{DryRun: []string{metav1.DryRunAll}})
		return err
	}
	priorities := []string{"system-node-critical", "system-cluster-critical"}
	applyManifests(t, server, ".")
	for _, priority := range priorities {
		if err := create(priority); err == nil || !strings.Contains(err.Error(), "insufficient quota") {
			t.Errorf("%s without the component: %v", priority, err)
		}
	}
	applyManifests(t, server, writeOverlay(t, "gke"))
	quota, err := admin.CoreV1().ResourceQuotas(namespace).Get(t.Context(), "portolan-critical-pods", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	// The quota controller does this, but does not run here.
	quota.Status = corev1.ResourceQuotaStatus{Hard: quota.Spec.Hard, Used: corev1.ResourceList{corev1.ResourcePods: resource.MustParse("0")}}
	if _, err := admin.CoreV1().ResourceQuotas(namespace).UpdateStatus(t.Context(), quota, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	for _, priority := range priorities {
		if err := create(priority); err != nil {
			t.Errorf("%s: %v", priority, err)
		}
	}
}
