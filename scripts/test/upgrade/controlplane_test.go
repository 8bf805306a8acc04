package upgrade

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"sigs.k8s.io/yaml"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// controlPlane is a real API server with the manifests, the signer and the federation process of
// a release.
type controlPlane struct {
	*controlplane.ControlPlane
	registrar string // the path of the release's binary
}

func startControlPlane(t *testing.T, r recording) *controlPlane {
	t.Helper()
	overlay := filepath.Join(r.source, "overlay")
	writeFile(t, filepath.Join(overlay, "kustomization.yaml"), "resources: [../registrar/deploy]\ncomponents: [../registrar/deploy/components/federation]\n")
	k := &controlPlane{registrar: filepath.Join(nodetest.Bin(t), r.release, "registrar")}
	k.ControlPlane = controlplane.Start(t, k.registrar, overlay)
	controlplane.StartCommand(t, k.registrar, "federation", "run", "--http-address=127.0.0.1:15075", "--federation-address="+sessionAddress,
		"--federation-ingress="+clusterIngress, "--state-dir="+t.TempDir(), "--kubeconfig="+k.WriteKubeconfig(t, "portolan-federation", "node2"))
	return k
}

// awaitOutput repeats a kubectl command until it prints want.
func (k *controlPlane) awaitOutput(t *testing.T, want string, args ...string) {
	t.Helper()
	nodetest.Eventually(t, waitTimeout, func() string {
		if out, err := k.TryKubectl(t, args...); out != want {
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
	return k.Kubectl(t, "get", "configmap/portolan-roots", "-o", `jsonpath={.data.roots\.pem}`)
}

func (k *controlPlane) applyPeer(t *testing.T, name, trustDomain, roots, moreExports string) {
	t.Helper()
	k.Apply(t, fmt.Sprintf(`
apiVersion: federation.aether.io/v1alpha1
kind: FederationPeer
metadata: {name: %s}
spec:
  trustDomain: %s
  roots: %q
  session: {}
  addresses: [203.0.113.20]
  exportNamespaces: [default]
  exports: [{service: payments.default, ports: [8080, 9090]}, %s]
`, name, trustDomain, roots, moreExports))
}

// dumpObjects returns the objects that `kubectl get` lists, as YAML documents.
func (k *controlPlane) dumpObjects(t *testing.T, args ...string) string {
	t.Helper()
	var list struct{ Items []json.RawMessage }
	if err := json.Unmarshal([]byte(k.Kubectl(t, append([]string{"get", "-o", "json"}, args...)...)), &list); err != nil {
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
