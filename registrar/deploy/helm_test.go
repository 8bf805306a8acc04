package deploy_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/client-go/kubernetes"

	"github.com/portolan-mesh/portolan/registrar/internal/app"
	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/page"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
)

// helmUser runs shell commands with helm and kubectl against an API server. No controllers run there.
type helmUser struct {
	server    *apiservertest.Server
	namespace string // the default of both commands
	dir       string
	env       []string
}

// newHelmUser starts a server, because a release owns CRDs and other cluster-scoped objects.
func newHelmUser(t *testing.T) helmUser {
	t.Helper()
	return connectHelmUser(t, apiservertest.Start(t), "")
}

func connectHelmUser(t *testing.T, server *apiservertest.Server, namespace string) helmUser {
	t.Helper()
	return helmUser{server, namespace, t.TempDir(), append(newHelmEnv(t, apiservertest.WriteKubeconfig(t, server.Admin(), namespace)),
		"ROOT="+repo.Path("."), "CHART="+repo.Path("registrar/deploy/chart"))}
}

func (u helmUser) try(t *testing.T, script string) (string, error) {
	t.Helper()
	cmd := newShell(t, script)
	cmd.Dir, cmd.Env = u.dir, u.env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

func (u helmUser) run(t *testing.T, script string) string {
	t.Helper()
	out, err := u.try(t, script)
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return out
}

func (u helmUser) wantError(t *testing.T, script string, want ...string) {
	t.Helper()
	out, err := u.try(t, script)
	for _, text := range want {
		if err == nil || !strings.Contains(out, text) {
			t.Fatalf("%s: got %v, want an error with %s:\n%s", script, err, text, out)
		}
	}
}

func (u helmUser) wantShares(t *testing.T, want string) {
	t.Helper()
	if got := u.run(t, "kubectl -n portolan-system get configmap portolan -o 'jsonpath={.data.shares}'"); got != want {
		t.Errorf("the setting shares is %q, want %q", got, want)
	}
}

// An upgrade updates the CRDs, and refuses to drop values that the mesh depends on. FederationPeers outlive both the federation
// and the release, and the next installation takes their CRD over.
func TestHelmUpgrade(t *testing.T) {
	t.Parallel()
	u := newHelmUser(t)
	u.wantError(t, `helm install portolan "$CHART"`, "--namespace portolan-system")
	const upgrade = `helm -n portolan-system upgrade portolan "$CHART" --reset-values `
	u.run(t, `cp -r "$CHART" old
		sed -i 's/- sep$/- old/' old/generated/crd/*
		helm -n portolan-system install portolan ./old --create-namespace --set meshDomain=a.example,federation.enabled=true,platform=k3s,image.repository=a.example/b \
			--set 'flatNamespaces={a},signer.issuerSecret=issuer,signer.extraRootsConfigMap=roots'
		kubectl wait --for=condition=Established crd --all
		kubectl -n portolan-system create -f - <<< '{"apiVersion": "federation.aether.io/v1alpha1", "kind": "FederationPeer",
			"metadata": {"name": "b"}, "spec": {"trustDomain": "b.example", "roots": "b.pem", "session": {}}}'`)
	if hooks := u.run(t, "helm -n portolan-system get hooks portolan"); !strings.Contains(hooks, "pre-delete") || strings.Contains(hooks, "--from-template") {
		t.Errorf("the release has no hook that deletes the DaemonSets:\n%s", hooks)
	}
	const shortName = `kubectl get crd serviceendpoints.endpoint.aether.io -o 'jsonpath={.spec.names.shortNames[0]}'`
	u.wantError(t, upgrade, `meshDomain from "a.example" to "aether.internal"`, `cniBinDir from "/var/lib/rancher`,
		`flatNamespaces from "a"`, "federation.enabled from true to false", "signer.issuerSecret to none", "signer.extraRootsConfigMap to none",
		`the image from "a.example/b:latest"`, "allowDisruptiveChange")
	if got := u.run(t, shortName); got != "old" {
		t.Errorf("the short name is %q after a refused upgrade", got)
	}
	if out := u.run(t, upgrade+"--set allowDisruptiveChange=true"); !strings.Contains(out, "WARNING: allowDisruptiveChange is true") {
		t.Errorf("no warning that the value stays set:\n%s", out)
	}
	if got := u.run(t, shortName); got != "sep" {
		t.Errorf("the short name is %q after the upgrade", got)
	}
	u.run(t, upgrade+"--set platform=k3s,image.repository=a.example/b") // values that are given are not forgotten
	// A platform with which a registrar is not ready can be taken back.
	u.run(t, `kubectl -n portolan-system patch daemonset portolan-registrar --subresource=status -p '{"status": {"numberUnavailable": 1}}'
		`+upgrade+"--set image.repository=a.example/b")
	u.run(t, `helm -n portolan-system uninstall portolan --no-hooks --wait
		helm -n portolan-system install portolan "$CHART" --set federation.enabled=true
		kubectl -n portolan-system get federationpeer b`)
}

// An upgrade must not return any path to its default, with or without a platform. It accepts values that mean the same as
// the current ones. It keeps the values of shares and services.port, unless the latter is no longer supported.
func TestHelmUpgradeComparesSettings(t *testing.T) {
	t.Parallel()
	u := newHelmUser(t)
	const upgrade = `helm -n portolan-system upgrade --install portolan "$CHART" --reset-values --set platform=crio `
	const paths = "--set cniBinDir=/usr/libexec/cni,runtimeNetnsDir=/a/netns"
	u.run(t, upgrade+paths+" --create-namespace")
	u.wantShares(t, "enforce")
	u.wantError(t, upgrade, `cniBinDir from "/usr/libexec/cni"`, `runtimeNetnsDir from "/a/netns"`)
	u.run(t, `kubectl -n portolan-system patch configmap portolan --field-manager=helm -p '{"data": {"bypassNamespaces": "kube-system"}}'
		`+upgrade+paths+" --force-conflicts")
	u.wantShares(t, "enforce")
	u.run(t, `kubectl -n portolan-system patch configmap portolan --field-manager=helm -p '{"data": {"servicesPort": "both"}}'`)
	u.wantError(t, upgrade+paths, "services.port is both: set it to target or 15009")
	u.run(t, upgrade+paths+",shares=warn,services.port=15009 --force-conflicts")
	u.run(t, upgrade+paths)
	if got := u.run(t, "kubectl -n portolan-system get configmap portolan -o 'jsonpath={.data.servicesPort}'"); got != "15009" {
		t.Errorf("the setting servicesPort is %q, want 15009", got)
	}
	u.wantShares(t, "warn")
	u.run(t, upgrade+paths+",platform=,criSocket=/run/containerd/containerd.sock,criSocketDir=/run,shares=enforce")
	u.wantShares(t, "enforce")
	u.wantError(t, upgrade+paths+",platform=", `criSocketDir from "/run"`)
}

// The commands of docs/reference/kustomize.md move an installation of this or the previous release to the chart. Forgotten values are refused.
// Afterward nothing of the overlay is left in the workloads, and Helm can change every field.
func TestMoveFromKustomize(t *testing.T) {
	t.Parallel()
	move, err := page.Script(repo.Path("docs/reference/kustomize.md"), "## Move to Helm")
	if err != nil {
		t.Fatal(err)
	}
	for name, source := range map[string]string{
		"previous": `(cd "$ROOT" && scripts/tools/source.sh "$(printf '%s\n' testdata/releases/*/ | sort -V | tail -1)" "$OLDPWD/portolan" registrar/deploy)`,
		"current":  `mkdir portolan/registrar && cp -r "$ROOT/registrar/deploy" portolan/registrar/`,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			u := newHelmUser(t)
			if err := os.WriteFile(filepath.Join(u.dir, "kustomization.yaml"), []byte(overlayToMove), 0o600); err != nil {
				t.Fatal(err)
			}
			u.run(t, "mkdir portolan && "+source+`
				kubectl apply --server-side -k .
				kubectl -n portolan-system rollout restart daemonset/portolan-dataplane
				helm package "$CHART" && echo 'services: {port: target}' > values.yaml`)
			const identify = `kubectl get -k . -o 'jsonpath={.items[*].metadata.uid}'`
			before := u.run(t, identify)
			u.wantError(t, move, `meshDomain from "a.example"`, `federation.ingress from "a.example:15443"`, `services.port from "15009"`,
				"federation.enabled from true to false")
			u.run(t, `echo '{meshDomain: a.example, services: {port: 15009}, bypassNamespaces: [a, kube-system], federation: {enabled: true, ingress: ["a.example:15443"]}}' > values.yaml
				`+move)
			if after := u.run(t, identify); after != before {
				t.Errorf("objects were recreated: %s, then %s", before, after)
			}
			u.run(t, "helm -n portolan-system upgrade portolan portolan-*.tgz -f values.yaml --set metricsAddress=off,signer.replicas=3")
			u.wantShares(t, "warn")
			const read = "kubectl -n portolan-system get daemonset/portolan-registrar deployment/portolan-{signer,controller,federation} configmap/portolan -o json"
			moved := u.run(t, read)
			u.run(t, `helm -n portolan-system uninstall portolan --no-hooks --wait
				helm -n portolan-system install portolan portolan-*.tgz -f values.yaml --set metricsAddress=off,signer.replicas=3,shares=warn`)
			if d := cmp.Diff(parseSpecs(t, u.run(t, read)), parseSpecs(t, moved)); d != "" {
				t.Errorf("(-new installation +moved installation):\n%s", d)
			}
		})
	}
}

const overlayToMove = `
resources: [portolan/registrar/deploy]
components: [portolan/registrar/deploy/components/federation]
configMapGenerator: [{name: portolan, behavior: merge, literals: [meshDomain=a.example, servicesPort=15009, shares=warn, "bypassNamespaces=kube-system,a", "ingress=a.example:15443"]}]
patches:
- target: {kind: Deployment, name: portolan-signer}
  patch: '[{"op": "add", "path": "/spec/template/spec/nodeSelector/a", "value": "b"}]'
`

// parseSpecs returns the objects of a list without what the API server generates.
func parseSpecs(t *testing.T, text string) []unstructured.Unstructured {
	t.Helper()
	var list unstructured.UnstructuredList
	if err := list.UnmarshalJSON([]byte(text)); err != nil {
		t.Fatal(err)
	}
	for _, o := range list.Items {
		delete(o.Object, "metadata")
	}
	return list.Items
}

// applyPreDeleteHook applies the hook and the DaemonSets from helm template in a new namespace. It returns the flags with which
// pre-delete has the hook's permissions there.
func applyPreDeleteHook(t *testing.T) (u helmUser, flags []string) {
	t.Helper()
	server := shared.Server(t)
	u = connectHelmUser(t, server, server.UniqueName("mesh"))
	u.run(t, "kubectl create namespace "+u.namespace+`
		helm template "$CHART" -s templates/pre-delete.yaml -s templates/registrar.yaml -s templates/dataplane.yaml |
			kubectl apply --server-side -f -`)
	account := server.PodAccount(t, u.namespace, "portolan-pre-delete", "node1")
	return u, []string{"--namespace=" + u.namespace, "--kubeconfig=" + apiservertest.WriteKubeconfig(t, account, "")}
}

// With the hook's permissions, pre-delete deletes both DaemonSets, but only if Helm has installed both and has created the
// Job. It names the nodes whose pods do not terminate, and succeeds when it runs again after they have. It leaves no
// temporary taint.
func TestPreDelete(t *testing.T) {
	t.Parallel()
	u, flags := applyPreDeleteHook(t)
	admin := kubernetes.NewForConfigOrDie(u.server.Admin())
	if _, err := admin.CoreV1().Pods(u.namespace).Create(t.Context(), &corev1.Pod{
		Name: "stuck", Labels: map[string]string{"app.kubernetes.io/name": "portolan-dataplane"},
		Spec: corev1.PodSpec{NodeName: "down", ServiceAccountName: "portolan-dataplane", Containers: []corev1.Container{{Name: "c", Image: "i"}}},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	var out strings.Builder
	runPreDelete := func(args ...string) int {
		return app.Main(slices.Concat([]string{"pre-delete"}, flags, args), &out, &out)
	}
	const finalizers = "kubectl get daemonsets -o 'jsonpath={.items[*].metadata.finalizers[*]}'"
	u.run(t, "kubectl annotate daemonset portolan-registrar meta.helm.sh/release-name=portolan")
	if status := runPreDelete(); status != 0 || u.run(t, finalizers) != "" {
		t.Fatalf("exit status %d, or DaemonSets were deleted that Helm had not installed:\n%s", status, &out)
	}
	u.run(t, "kubectl annotate daemonset portolan-dataplane meta.helm.sh/release-name=portolan")
	templateArgs := strings.Fields(u.run(t, "kubectl get job portolan-pre-delete -o 'jsonpath={..containers[0].args[*]}'"))
	if status := runPreDelete(append(templateArgs, "--timeout=5s")...); status != 0 || u.run(t, finalizers) != "" {
		t.Fatalf("exit status %d, or the Job from helm template deleted DaemonSets:\n%s", status, &out)
	}
	status := runPreDelete("--timeout=5s")
	if status != 1 || !strings.Contains(out.String(), "have not terminated on down\n") || !strings.Contains(out.String(), "--no-hooks") {
		t.Errorf("exit status %d:\n%s", status, &out)
	}
	if got := u.run(t, finalizers); got != "foregroundDeletion foregroundDeletion" {
		t.Errorf("the finalizers of the DaemonSets are %q", got)
	}
	u.run(t, "kubectl delete pod stuck --force; kubectl taint node node1 readiness.k8s.io/portolan=temporary:NoSchedule")
	if status := runPreDelete(); status != 0 {
		t.Errorf("exit status %d without the pod:\n%s", status, &out)
	}
	if got := u.run(t, "kubectl get node node1 -o 'jsonpath={.spec.taints}'"); strings.Contains(got, "portolan") {
		t.Errorf("the node still has the taints %s", got)
	}
}

// The Job from helm template deletes the DaemonSets if Argo CD has created it as a hook of their Application.
func TestPreDeleteWithArgoCD(t *testing.T) {
	t.Parallel()
	u, flags := applyPreDeleteHook(t)
	args := append(strings.Fields(u.run(t, "kubectl get job portolan-pre-delete -o 'jsonpath={..containers[0].args[*]}'")), flags...)
	const track = " argocd.argoproj.io/tracking-id="
	for _, step := range []struct{ annotate, wantFinalizers string }{
		{"daemonsets --all" + track + "mesh:apps/DaemonSet:portolan-system/name", ""},
		{"jobs --all" + track + "other:batch/Job:portolan-system/portolan-pre-delete", ""},
		{"jobs --all helm.sh/hook-" + track + "mesh:batch/Job:portolan-system/portolan-pre-delete", ""},
		{"jobs --all helm.sh/hook=pre-delete", "foregroundDeletion foregroundDeletion"},
	} {
		u.run(t, "kubectl annotate --overwrite "+step.annotate)
		var out strings.Builder
		status := app.Main(append([]string{"pre-delete"}, args...), &out, &out)
		if got := u.run(t, "kubectl get daemonsets -o 'jsonpath={.items[*].metadata.finalizers[*]}'"); status != 0 || got != step.wantFinalizers {
			t.Fatalf("after annotate %s: exit status %d and finalizers %q:\n%s", step.annotate, status, got, &out)
		}
	}
}
