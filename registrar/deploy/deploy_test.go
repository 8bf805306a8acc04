package deploy_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/registrar/internal/app"
	"github.com/portolan-mesh/portolan/registrar/internal/kube/startuptaint"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

const namespace = "portolan-system"

// shared is the server of tests that work in their own namespace. They overwrite each other's ClusterRoles, bindings and
// admission policies, so a test that depends on those, or on the cluster's nodes, needs another server.
var shared apiservertest.Shared

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == asRegistrar {
		os.Exit(app.Main(os.Args[2:], os.Stdout, os.Stderr))
	}
	defer shared.Close()
	m.Run()
}

// installation is an API server with the unmodified manifests, which its parallel tests must not change.
type installation struct{ server *apiservertest.Server }

// The command in docs/guides/kustomize.md installs the unmodified manifests, whose permissions and admission policies then work.
func TestInstallation(t *testing.T) {
	t.Parallel()
	server := apiservertest.Start(t)
	createInvalidNamespaces(t, server)
	createInvalidDeployment(t, server)
	createInvalidValues(t, server)
	applyManifests(t, server, ".")
	m := installation{server}
	t.Run("access policy", m.testAccessPolicy)
	t.Run("key policy", m.testKeyPolicy)
	t.Run("value policy", m.testValuePolicy)
	t.Run("certificate requests", m.testCertificateRequests)
	t.Run("unreachable nodes", m.testUnreachableNodes)
}

// A real API server accepts the manifests as they are and with each component, and each component has its effect.
func TestApply(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		component string // empty: the base manifests
		args      []string
		mounts    []string
		signer    bool
	}{
		{"", nil, nil, true},
		{"spire", []string{"--identity=spire", "--spire-admin-socket=/run/spire/admin/admin.sock"}, []string{"/run/spire/admin"}, false},
	} {
		t.Run("component "+tt.component, func(t *testing.T) {
			t.Parallel()
			server, dir := shared.Server(t), "."
			if tt.component != "" {
				dir = writeOverlay(t, tt.component)
			}
			namespace := server.UniqueName("mesh")
			applied := applyInNamespace(t, server, dir, namespace)
			admin, err := kubernetes.NewForConfig(server.Admin())
			if err != nil {
				t.Fatal(err)
			}
			ds, err := admin.AppsV1().DaemonSets(namespace).Get(t.Context(), "portolan-registrar", metav1.GetOptions{})
			if err != nil {
				t.Fatal(err)
			}
			wantRegistrar(t, ds, tt.args, tt.mounts)
			wantRestarts(t, server, namespace)
			if tt.signer {
				wantRollableSigner(t, admin, ds)
			}
			switch _, err := admin.AppsV1().Deployments(namespace).Get(t.Context(), "portolan-signer", metav1.GetOptions{}); {
			case err != nil && !apierrors.IsNotFound(err):
				t.Fatal(err)
			case (err == nil) != tt.signer:
				t.Errorf("portolan-signer exists: %v, want %v", err == nil, tt.signer)
			}
			if got := strings.Contains(applied, "clusterrole.rbac.authorization.k8s.io/portolan-signer "); got != tt.signer {
				t.Errorf("the signer's ClusterRole was applied: %v, want %v", got, tt.signer)
			}
		})
	}
}

// The Prometheus and Grafana components use the kinds and labels that those tools look for. An API server without
// their operators does not know all of these kinds, so the test only reads the manifests.
func TestMonitoring(t *testing.T) {
	t.Parallel()
	var all strings.Builder
	for _, component := range []string{"pod-monitor", "monitoring"} {
		all.WriteString(renderManifests(t, writeOverlay(t, component)))
	}
	for _, want := range []string{
		"\nkind: PodMonitor\nmetadata:\n  labels:\n    app.kubernetes.io/part-of: portolan\n  name: portolan\n  namespace: portolan-system\n",
		"      values:\n      - portolan-registrar\n      - portolan-federation\n",
		"\nkind: PrometheusRule\nmetadata:\n  labels:\n    app.kubernetes.io/part-of: portolan\n  name: portolan\n  namespace: portolan-system\n",
		"\n    grafana_dashboard: \"1\"\n  name: portolan-dashboards\n  namespace: portolan-system\n",
		"\n  portolan-mesh.json: |", "\n  portolan-service.json: |", "\n  portolan-services.json: |",
	} {
		if !strings.Contains(all.String(), want) {
			t.Errorf("the manifests lack %q", want)
		}
	}
}

// Grafana's chart finds the dashboards with the component's values, or after the patch in docs/reference/kustomize.md has moved
// them to Grafana's namespace.
func TestGrafanaFindsDashboards(t *testing.T) {
	t.Parallel()
	var values struct {
		Sidecar struct {
			Dashboards struct {
				Enabled         bool
				Label           string
				SearchNamespace []string
			}
		}
	}
	if err := yaml.UnmarshalStrict([]byte(readText(t, "components/monitoring/grafana-values.yaml")), &values); err != nil {
		t.Fatal(err)
	}
	sidecar := values.Sidecar.Dashboards
	if !sidecar.Enabled || !slices.Contains(sidecar.SearchNamespace, namespace) {
		t.Errorf("the sidecar does not search %s: %+v", namespace, sidecar)
	}
	dir := writeOverlay(t, "monitoring")
	addText(t, dir, page.FindBlocks(readText(t, repo.Path("docs/reference/kustomize.md")), "yaml", "patches:\n")[0])
	want := "\n    " + sidecar.Label + ": \"1\"\n  name: portolan-dashboards\n  namespace: grafana\n"
	if !strings.Contains(renderManifests(t, dir), want) {
		t.Errorf("the patched manifests lack %q", want)
	}
}

func readText(t *testing.T, file string) string {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// A cluster may have Windows nodes, and nodes that reject privileged pods. A pod that can never start there would
// block every rollout.
func TestNodes(t *testing.T) {
	t.Parallel()
	text := renderManifests(t, writeOverlay(t, "federation"))
	workloads := 0
	for object := range strings.SplitSeq(text, "\n---\n") {
		if !strings.Contains(object, "\nkind: DaemonSet\n") && !strings.Contains(object, "\nkind: Deployment\n") {
			continue
		}
		workloads++
		if !strings.Contains(object, "\n      nodeSelector:\n        kubernetes.io/os: linux\n") {
			t.Errorf("it may run on nodes without Linux:\n%s", object)
		}
		if strings.Contains(object, "\nkind: DaemonSet\n") && !strings.Contains(object, `
              - key: eks.amazonaws.com/compute-type
                operator: NotIn
                values:
                - fargate
              - key: type
                operator: NotIn
                values:
                - virtual-kubelet
`) {
			t.Errorf("it may run on nodes of AWS Fargate and on virtual nodes:\n%s", object)
		}
	}
	if workloads != 5 {
		t.Errorf("%d workloads, want 5", workloads)
	}
}

// If all nodes are new, the pods that remove the startup taint can start, and so can the pods that those depend on.
func TestStartupTolerations(t *testing.T) {
	t.Parallel()
	for name, pod := range renderWorkloads(t, ".") {
		for _, key := range startuptaint.ListKeys() {
			if !slices.ContainsFunc(pod.Tolerations, func(o corev1.Toleration) bool {
				return o == corev1.Toleration{Operator: corev1.TolerationOpExists} || o == corev1.Toleration{Key: key, Operator: corev1.TolerationOpExists}
			}) {
				t.Errorf("%s cannot start on a node with the taint %s", name, key)
			}
		}
	}
}

// In an overlay with another namespace, the bindings refer to the accounts in that namespace. kustomize updates a
// binding's subject only if the subject and the account name the same namespace.
func TestOtherNamespace(t *testing.T) {
	t.Parallel()
	dir := writeOverlay(t, "federation", "openshift", "issuer")
	addText(t, dir, "namespace: mesh\n")
	text := renderManifests(t, dir)
	for object := range strings.SplitSeq(text, "\n---\n") {
		if strings.Contains(object, "\n  namespace: "+namespace) {
			t.Errorf("it is for the namespace %s:\n%s", namespace, object)
		}
	}
}

// Without metrics the registrar neither serves the port nor reserves it on the node.
func TestNoMetrics(t *testing.T) {
	t.Parallel()
	text := renderManifests(t, writeOverlay(t, "no-metrics"))
	if !strings.Contains(text, "\n  metricsAddress: \"off\"\n") || strings.Contains(text, "15073") || strings.Contains(text, "prometheus.io") {
		t.Errorf("the manifests are\n%s", text)
	}
}

// wantRegistrar checks the container, and that each of its mounts has a volume.
func wantRegistrar(t *testing.T, ds *appsv1.DaemonSet, args, mounts []string) {
	t.Helper()
	pod := ds.Spec.Template.Spec
	// The kubelet must not pull an image that was imported on the node.
	if policy := pod.Containers[0].ImagePullPolicy; policy != corev1.PullIfNotPresent {
		t.Errorf("imagePullPolicy %s", policy)
	}
	for _, arg := range args {
		if !slices.Contains(pod.Containers[0].Args, arg) {
			t.Errorf("arguments %q have no %s", pod.Containers[0].Args, arg)
		}
	}
	var mounted []string
	for _, m := range pod.Containers[0].VolumeMounts {
		mounted = append(mounted, m.MountPath)
	}
	for _, path := range mounts {
		if !slices.Contains(mounted, path) {
			t.Errorf("mounts %q have no %s", mounted, path)
		}
	}
}

// wantRollableSigner checks that a signer rollout needs neither room for a third pod
// nor a second node, and that signer and registrar take their
// common flags from the same settings.
func wantRollableSigner(t *testing.T, admin kubernetes.Interface, registrar *appsv1.DaemonSet) {
	t.Helper()
	d, err := admin.AppsV1().Deployments(registrar.Namespace).Get(t.Context(), "portolan-signer", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if surge := d.Spec.Strategy.RollingUpdate.MaxSurge.IntValue(); surge != 0 {
		t.Errorf("maxSurge %d", surge)
	}
	if rules := d.Spec.Template.Spec.Affinity; rules != nil {
		t.Errorf("a new signer may wait for a node: %+v", rules)
	}
	for flag, key := range map[string]string{"bypass-namespaces": "bypassNamespaces", "svid-lifetime": "svidLifetime"} {
		for name, pod := range map[string]corev1.PodSpec{"signer": d.Spec.Template.Spec, "registrar": registrar.Spec.Template.Spec} {
			if got := settingOfFlag(pod.Containers[0], flag); got != key {
				t.Errorf("--%s of the %s is the setting %q, want %s", flag, name, got, key)
			}
		}
	}
}

// settingOfFlag returns the key in the ConfigMap portolan from which a flag takes its value.
func settingOfFlag(c corev1.Container, flag string) string {
	for _, env := range c.Env {
		if env.ValueFrom == nil {
			continue
		}
		if ref := env.ValueFrom.ConfigMapKeyRef; ref != nil && ref.Name == "portolan" && slices.Contains(c.Args, "--"+flag+"=$("+env.Name+")") {
			return ref.Key
		}
	}
	return ""
}

// writeOverlay writes an overlay with these components, as a user does, and returns its directory.
func writeOverlay(t *testing.T, components ...string) string {
	t.Helper()
	dir := t.TempDir()
	here, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	base, err := filepath.Rel(dir, here)
	if err != nil {
		t.Fatal(err)
	}
	paths := make([]string, len(components))
	for i, component := range components {
		paths[i] = filepath.Join(base, "components", component)
	}
	text := fmt.Sprintf("resources: [%s]\ncomponents: [%s]\n", base, strings.Join(paths, ", "))
	if err := os.WriteFile(filepath.Join(dir, "kustomization.yaml"), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return dir
}

// wantRestarts checks the restart commands in the docs. Each must match the registrars, and none may name an object
// that is not installed.
func wantRestarts(t *testing.T, server *apiservertest.Server, installedIn string) {
	t.Helper()
	for _, name := range []string{"guides/kustomize.md", "operate/upgrade.md"} {
		script, err := page.Script(filepath.Join(repo.Path("docs"), name), "")
		if err != nil {
			t.Fatal(err)
		}
		found := false
		for line := range strings.Lines(strings.ReplaceAll(script, "\\\n", "")) {
			if strings.Contains(line, " rollout restart ") {
				found = true
				list := strings.NewReplacer(" rollout restart ", " get -o name ", namespace, installedIn).Replace(line)
				if out := kubectl(t, server, list); !strings.Contains(out, "daemonset.apps/portolan-registrar\n") {
					t.Errorf("%s: %s does not restart the registrars:\n%s", name, line, out)
				}
			}
		}
		if !found {
			t.Errorf("%s restarts nothing", name)
		}
	}
}
