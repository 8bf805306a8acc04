package chart

import (
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The tests share the lab, and each of them installs and uninstalls the mesh, so they run serially.

const (
	// awaitRollout returns when all of the mesh's old pods have been replaced.
	awaitRollout = "kubectl -n portolan-system rollout status --timeout=5m daemonset,deployment\n"
	listMeshPods = "kubectl -n portolan-system get pods -o name"
	shopManifest = `"$ROOT/scripts/test/chart/testdata/shop.yaml"`
)

// install.yaml installs the mesh from the image, when each node has imported it. This test must run first: a kubelet
// that has pulled the image refuses to use it under another name without pulling it again.
func TestInstallFile(t *testing.T) {
	u := newUser(t)
	u.run(t, `for node in 1 2; do "$ROOT/scripts/lab/lab.sh" node $node ctr -n k8s.io images import bin/release/image.tar; done
		kubectl apply --server-side -f bin/release/install.yaml
		`+awaitRollout)
	u.wantOneVersion(t)
	u.callPorts(t)
	u.deleteApplications(t)
	u.run(t, `kubectl -n portolan-system delete --cascade=foreground daemonset --all
		kubectl delete --ignore-not-found -f bin/release/install.yaml`)
	u.wantCleanNodes(t)
}

// Without values, the chart in a clone uses the image of make image, when each node has imported it. This test must also
// precede the tests that pull the image.
func TestWithoutRegistry(t *testing.T) {
	u := newUser(t)
	u.run(t, `make image
		for node in 1 2; do "$ROOT/scripts/lab/lab.sh" node $node ctr -n k8s.io images import "$ROOT/bin/image.tar"; done
		helm install portolan "$ROOT/registrar/deploy/chart" -n portolan-system --create-namespace --wait
		`+awaitRollout)
	u.callPorts(t)
	u.deleteApplications(t)
	u.run(t, readScript(t, "docs/operate/uninstall.md", "## Remove the mesh"))
	u.wantCleanNodes(t)
}

// README's commands install the mesh, and the first call, the label and mesh hostnames work. An upgrade that changes a
// setting replaces every pod of the mesh without a failed request. Neither does a request fail when a service is locked
// down and the mesh is uninstalled, which leaves only what docs/reference/installation.md lists.
func TestLifecycle(t *testing.T) {
	u := newUser(t)
	before := u.listClusterObjects(t)
	chart := u.installChart(t)
	u.wantOneVersion(t)
	u.run(t, "kubectl apply -f "+shopManifest) // its pods start during the first call
	u.run(t, readScript(t, "docs/guides/install.md", "## Make a first call"), `\nweb\n`, "with mutual TLS")
	u.labelShop(t)
	u.callPorts(t)
	u.run(t, "kubectl portolan check --strict", `\d+ passed`)
	u.run(t, readScript(t, "docs/guides/mesh-hostnames.md", "## Send a request to each port", "## Look at the mesh"),
		`\npayments +8080 +http +2/2 +[0-9.]+ `, `\d+ passed`, "reaches .*payments", "7777", `\nexit status 2\n`)

	old := strings.Fields(u.run(t, listMeshPods))
	requests := u.startLoad(t)
	u.run(t, "helm -n portolan-system upgrade portolan "+chart+" --reset-then-reuse-values --set logLevel=warn\n"+awaitRollout)
	wait.Within(t, 2*time.Minute, func() string {
		if now := u.run(t, listMeshPods); slices.ContainsFunc(old, func(pod string) bool { return strings.Contains(now, pod) }) {
			return fmt.Sprintf("the pods were %s, and are\n%s", old, now)
		}
		return ""
	})
	requests.Stop(t, fromPayments())
	u.run(t, "kubectl -n portolan-system get configmap portolan -o yaml", "logLevel: warn")

	u.lockDownAndUninstall(t)
	u.run(t, "until kubectl -n shop exec checkout -- /usr/local/bin/podserver get http://stock/ | grep '200 stock'; do sleep 1; done")
	wait.Within(t, time.Minute, func() string {
		return cmp.Diff([]string{
			"configmap/kube-root-ca.crt", "configmap/portolan-roots", "lease.coordination.k8s.io/portolan-signer", "secret/portolan-ca", "serviceaccount/default",
		}, u.listObjects(t, "--namespaced=true"))
	})
	u.deleteApplications(t)
	u.run(t, "kubectl delete namespace portolan-system")
	if d := cmp.Diff(before, u.listClusterObjects(t)); d != "" {
		t.Errorf("cluster-wide objects (-before +after):\n%s", d)
	}
}

// A cluster that runs the latest release from its Kustomize manifests moves to the chart without a failed request, and keeps its CA.
func TestMoveFromKustomize(t *testing.T) {
	u := newUser(t)
	before := u.listClusterObjects(t)
	u.run(t, "release="+repo.LatestRelease()+`
		mkdir portolan
		(cd "$ROOT" && scripts/tools/source.sh "testdata/$release" "$OLDPWD/portolan" registrar/deploy)
		"$ROOT/scripts/lab/lab.sh" load portolan/registrar:previous "$ROOT/bin/$release"/{registrar,portolan}
		echo '{resources: [portolan/registrar/deploy], images: [{name: portolan/registrar, newTag: previous}]}' > kustomization.yaml
		kubectl apply --server-side -k .
		`+awaitRollout)
	u.callPorts(t)
	const readCA = "kubectl -n portolan-system get secret portolan-ca -o jsonpath={.data} | sha256sum"
	ca := u.run(t, readCA)

	requests := u.startLoad(t)
	u.run(t, `skopeo copy --all --preserve-digests oci-archive:bin/release/image.tar docker://registry.example.org/portolan:v2
		echo 'image: {repository: "registry.example.org/portolan", tag: v2}' > values.yaml
		cp bin/release/portolan-*.tgz .
		`+readScript(t, "docs/reference/kustomize.md", "## Move to Helm")+awaitRollout)
	requests.Stop(t, fromPayments())
	u.wantOneVersion(t)
	u.callPorts(t)
	if u.run(t, readCA) != ca {
		t.Error("the CA has changed")
	}
	u.deleteApplications(t)
	u.run(t, readScript(t, "docs/operate/uninstall.md", "## Remove the mesh"))
	u.wantCleanNodes(t)
	if d := cmp.Diff(before, u.listClusterObjects(t)); d != "" {
		t.Errorf("cluster-wide objects (-before +after):\n%s", d)
	}
}

// installChart installs the mesh with the documented commands, and returns the chart's path.
func (u user) installChart(t *testing.T) string {
	t.Helper()
	if os.Getenv("RELEASE") != "" {
		u.run(t, readScript(t, "docs/reference/installation.md", "## Install from release artifacts")+awaitRollout, "STATUS: deployed")
		return "bin/release/portolan-*.tgz"
	}
	u.run(t, readScript(t, "README.md", "## Install it"), "pushed ", "STATUS: deployed", `\d+ passed`)
	u.run(t, "ln -s ../bin/kubectl-portolan tools/") // README's PATH lasts only for its script
	return "registrar/deploy/chart"
}

// labelShop adds the running pods of testdata/shop.yaml to the mesh, after which the server sees the client's identity.
func (u user) labelShop(t *testing.T) {
	t.Helper()
	u.run(t, `kubectl -n shop rollout status --timeout=1m deployment/stock
		kubectl -n shop wait --for=condition=Ready --timeout=1m pod/checkout
		kubectl label namespace shop aether.io/services=true
		until kubectl -n shop exec checkout -- /usr/local/bin/podserver get http://stock/ | grep sa/checkout; do sleep 1; done
		kubectl portolan status node1`, "/ns/shop/sa/checkout", `shop/stock +\S+ +yes`)
}

// callPorts starts the annotated services of docs/guides/mesh-hostnames.md, and calls each port.
func (u user) callPorts(t *testing.T) {
	t.Helper()
	u.run(t, readScript(t, "docs/guides/mesh-hostnames.md", "## Declare the ports of two services", "## Send a request to each port"),
		`"200 payments-[a-z0-9-]+:8080": ?1`, `"port": ?9090`, `"echo": ?"hello"`, `"200 orders-[a-z0-9-]+:8081": ?1`, `"503": ?1`)
}

// startLoad sends requests to both HTTP ports of payments. Half of them need a DNS lookup and a new connection.
func (u user) startLoad(t *testing.T) (loads load.Group) {
	t.Helper()
	for _, keepAlive := range []string{"-keepalive=true", "-keepalive=false"} {
		loads = append(loads, load.Start(t, keepAlive, u.newCommand(t.Context(), "exec kubectl exec -i client -- /usr/local/bin/podserver get -until-eof -c 8 -rate 40 "+
			keepAlive+" http://payments.aether.internal/ http://payments.aether.internal:9090/")))
	}
	u.run(t, `until [ "$(pgrep -fc '^/usr/local/bin/podserver get -until-eof -c 8 -rate 40')" -ge 2 ]; do sleep 0.1; done`)
	return loads
}

// fromPayments requires a response from a pod of payments to every request.
func fromPayments() load.Want { return load.Want{From: []string{"payments-*"}} }

// wantOneVersion checks that the nodes run the plugin's version.
func (u user) wantOneVersion(t *testing.T) {
	t.Helper()
	var versions struct {
		Client    string
		Registrar map[string][]string
	}
	out := u.run(t, "kubectl portolan version -o json")
	if err := json.Unmarshal([]byte(out), &versions); err != nil || len(versions.Registrar[versions.Client]) != nodes {
		t.Errorf("the versions differ: %v\n%s", err, out)
	}
}

func (u user) wantCleanNodes(t *testing.T) {
	t.Helper()
	for i := 1; i <= nodes; i++ {
		if out, err := u.lab.ListLeftovers(t.Context(), i); err != nil || out != "" {
			t.Errorf("node%d still has (%v):\n%s", i, err, out)
		}
	}
}

func (u user) deleteApplications(t *testing.T) {
	t.Helper()
	u.run(t, `kubectl delete --ignore-not-found --wait=false -f `+shopManifest+` -f testdata/pods
		kubectl delete pods --all --now
		kubectl -n shop delete pods --all --now`)
}

// listClusterObjects returns the objects without a namespace, except for those that come and go with the applications.
func (u user) listClusterObjects(t *testing.T) []string {
	t.Helper()
	return slices.DeleteFunc(u.listObjects(t, "--namespaced=false"), func(name string) bool {
		return name == "namespace/shop" || strings.HasPrefix(name, "ipaddress.") || strings.HasPrefix(name, "componentstatus/")
	})
}

// listObjects returns the objects of every kind but events, in the mesh's namespace or in none.
func (u user) listObjects(t *testing.T, scope string) []string {
	t.Helper()
	return slices.Sorted(strings.FieldsSeq(u.run(t, `kinds=$(kubectl api-resources --verbs=list -o name `+scope+` | grep -v ^events | paste -sd ,)
		kubectl -n portolan-system get "$kinds" -o name 2> /dev/null`)))
}
