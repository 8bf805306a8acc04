package upgrade

import (
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/node"
	"github.com/portolan-mesh/portolan/scripts/nodetest"
	"github.com/portolan-mesh/portolan/scripts/programtest"
	"github.com/portolan-mesh/portolan/scripts/sandbox"
)

const meshNamespace = "portolan-system"

// controlPlane is a real API server with the manifests, the signer and the federation process of
// a release.
type controlPlane struct {
	server    *apiservertest.Server
	hyperkube string
	admin     string // the path of the administrator's kubeconfig
	registrar string // the path of the release's binary
}

func startControlPlane(t *testing.T, r recording) *controlPlane {
	t.Helper()
	k := &controlPlane{
		server: apiservertest.Start(t), hyperkube: programtest.Binary(t, "HYPERKUBE", "hyperkube"),
		registrar: filepath.Join(nodetest.Bin(t), "releases", r.release, "registrar"),
	}
	k.admin = k.writeTokenConfig(t, k.server.Admin().BearerToken)
	overlay := filepath.Join(r.source, "overlay")
	writeFile(t, filepath.Join(overlay, "kustomization.yaml"), "resources: [../registrar/deploy]\ncomponents: [../registrar/deploy/components/federation]\n")
	k.runKubectl(t, "apply", "--server-side", "-k", overlay)
	k.runKubectl(t, "wait", "--for=condition=Established", "crd", "--all")
	k.runKubectl(t, "-n", "default", "create", "serviceaccount", "shop")
	k.startRegistrar(t, "signer", "--http-address=127.0.0.1:15072", "--kubeconfig="+k.writeKubeconfig(t, "portolan-signer", "node2"))
	k.startRegistrar(t, "federation", "run", "--http-address=127.0.0.1:15075", "--federation-address="+sessionAddress,
		"--federation-ingress="+clusterIngress, "--state-dir="+t.TempDir(), "--kubeconfig="+k.writeKubeconfig(t, "portolan-federation", "node2"))
	return k
}

// startRegistrar starts a command of the release's registrar.
func (k *controlPlane) startRegistrar(t *testing.T, args ...string) *programtest.Program {
	t.Helper()
	log := filepath.Join(t.TempDir(), "log")
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("registrar %s:\n%s", args[0], programtest.Tail(log, 20))
		}
	})
	return programtest.Start(t, log, k.registrar, args...)
}

// writeKubeconfig returns the path of a kubeconfig for a pod of the mesh on a node.
func (k *controlPlane) writeKubeconfig(t *testing.T, account, nodeName string) string {
	t.Helper()
	return k.writeTokenConfig(t, k.server.PodAccount(t, meshNamespace, account, nodeName).BearerToken)
}

func (k *controlPlane) writeTokenConfig(t *testing.T, token string) string {
	t.Helper()
	path, admin := filepath.Join(t.TempDir(), "kubeconfig"), k.server.Admin()
	writeFile(t, path, fmt.Sprintf(`
clusters: [{name: c, cluster: {server: %q, certificate-authority-data: %s}}]
users: [{name: u, user: {token: %q}}]
contexts: [{name: c, context: {cluster: c, user: u, namespace: %s}}]
current-context: c
`, admin.Host, marshalJSON(t, admin.CAData), token, meshNamespace))
	return path
}

func (k *controlPlane) kubectlArgs(args []string) []string {
	return append([]string{"kubectl", "--kubeconfig=" + k.admin, "--cache-dir=" + filepath.Dir(k.admin)}, args...)
}

func (k *controlPlane) runKubectl(t *testing.T, args ...string) string {
	t.Helper()
	return runCommand(t, "/", k.hyperkube, k.kubectlArgs(args)...)
}

// awaitOutput repeats a kubectl command until it prints want.
func (k *controlPlane) awaitOutput(t *testing.T, want string, args ...string) {
	t.Helper()
	nodetest.Eventually(t, limit, func() string {
		if out, err := exec.CommandContext(t.Context(), k.hyperkube, k.kubectlArgs(args)...).Output(); string(out) != want {
			return fmt.Sprintf("kubectl %q printed %q (%v), want %q", args, out, err, want)
		}
		return ""
	})
}

// awaitPeer waits until a JSONPath template of a FederationPeer yields want.
func (k *controlPlane) awaitPeer(t *testing.T, name, template, want string) {
	t.Helper()
	k.awaitOutput(t, want, "get", "federationpeer", name, "-o", "jsonpath="+template)
}

// awaitRoots returns the cluster's root certificates once the signer has published them.
func (k *controlPlane) awaitRoots(t *testing.T) string {
	t.Helper()
	k.awaitOutput(t, "configmap/portolan-roots\n", "get", "configmap/portolan-roots", "-o", "name")
	return k.runKubectl(t, "get", "configmap/portolan-roots", "-o", `jsonpath={.data.roots\.pem}`)
}

// applyObject applies a manifest and returns the object's UID.
func (k *controlPlane) applyObject(t *testing.T, manifest string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "object.yaml")
	writeFile(t, path, manifest)
	return k.runKubectl(t, "apply", "--server-side", "-f", path, "-o", "jsonpath={.metadata.uid}")
}

// createPod creates the Pod object for a pod of the sandbox's node and returns its UID.
func (k *controlPlane) createPod(t *testing.T, spec node.PodSpec) string {
	t.Helper()
	return k.applyObject(t, fmt.Sprintf(`
apiVersion: v1
kind: Pod
metadata: {name: %s, namespace: %s, annotations: %s}
spec: {nodeName: %s, serviceAccountName: shop, automountServiceAccountToken: false, containers: [{name: app, image: none}]}
`, spec.Name, spec.Namespace, marshalJSON(t, spec.Annotations), sandbox.Hostname))
}

func (k *controlPlane) applyPeer(t *testing.T, name, trustDomain, roots string) {
	t.Helper()
	k.applyObject(t, fmt.Sprintf(`
apiVersion: federation.aether.io/v1alpha1
kind: FederationPeer
metadata: {name: %s}
spec:
  trustDomain: %s
  roots: %q
  session: {}
  addresses: [203.0.113.20]
  exportNamespaces: [default]
  exports: [{service: payments.default, ports: [8080, 9090]}]
`, name, trustDomain, roots))
}

// dumpObjects returns the objects that `kubectl get` lists, as YAML documents.
func (k *controlPlane) dumpObjects(t *testing.T, args ...string) string {
	t.Helper()
	var list struct{ Items []json.RawMessage }
	if err := json.Unmarshal([]byte(k.runKubectl(t, append([]string{"get", "-o", "json"}, args...)...)), &list); err != nil {
		t.Fatal(err)
	}
	var documents []string
	for _, item := range list.Items {
		text, err := yaml.JSONToYAML(item)
		if err != nil {
			t.Fatal(err)
		}
		documents = append(documents, string(text))
	}
	return strings.Join(documents, "---\n")
}

func marshalJSON(t *testing.T, value any) []byte {
	t.Helper()
	text, err := json.Marshal(value)
	if err != nil {
		t.Fatal(err)
	}
	return text
}
