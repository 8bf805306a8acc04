package multicluster

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/peer/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/pkitest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
	"github.com/portolan-mesh/portolan/scripts/lab"
)

// moveToCompanyCA follows docs/reference/certificates.md for a mesh with a peer, whose FederationPeer has the given spec. Calls
// work in every step. Afterward, a new session works without the old root.
func (c cluster) moveToCompanyCA(t *testing.T, peer cluster, spec v1alpha1.FederationPeerSpec) {
	t.Helper()
	data, err := json.Marshal(pkitest.NewRoot(t, "company root").Issue(t, c.name).SecretData(t))
	if err != nil {
		t.Fatal(err)
	}
	c.kubectl(t, fmt.Sprintf(`{"apiVersion": "v1", "kind": "Secret", "type": "kubernetes.io/tls", "metadata": {"name": "portolan-issuer"}, "data": %s}`, data),
		"-n", lab.MeshNamespace, "create", "-f", "-")
	c.kubectl(t, "", "apply", "-f", filepath.Join(c.Root, "registrar/deploy/components/issuer/rbac.yaml"))
	c.kubectl(t, "", "-n", lab.MeshNamespace, "patch", "deployment/portolan-signer", "--type=json",
		`--patch=[{"op": "add", "path": "/spec/template/spec/containers/0/args/-", "value": "--issuer-secret=portolan-issuer"}]`)
	c.runRollout(t, "status", "deployment/portolan-signer")
	finish := [2]func(){c.startLoad(t, peer), peer.startLoad(t, c)}
	copyRoots := func() {
		peer.peerWith(t, c, spec)
		peer.awaitEnvoyRoots(t, c.readRoots(t))
		c.queryDatabase(t, peer) // each query has its own handshake
		peer.queryDatabase(t, c)
	}

	_, err = c.tryKubectl(t.Context(), "", "portolan", "ca", "rotate", "--to=secret")
	if err == nil || !strings.Contains(err.Error(), "must trust the new root before it is used: "+peer.name) {
		t.Fatalf("without a confirmation: %v", err)
	}
	copyRoots()
	t.Log(c.kubectl(t, "", "portolan", "ca", "rotate", regexp.MustCompile(`--peers-trust=\w+`).FindString(err.Error())))
	copyRoots()
	peer.runRollout(t, "restart", "deployment/portolan-federation")
	peer.awaitSynced(t, c, time.Now())
	finish[0]()
	finish[1]()
}

// awaitEnvoyRoots waits until the node's Envoy has a secret with exactly these roots.
func (c cluster) awaitEnvoyRoots(t *testing.T, roots string) {
	t.Helper()
	wait.Until(t, "Envoy has the peer's roots", func() bool {
		dump, err := c.Command(t.Context(), c.Script(), "node", "1", "curl", "-sS", "--unix-socket", "/run/portolan/envoy/admin.sock",
			"http://envoy/config_dump?resource=dynamic_active_secrets").CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, dump)
		}
		return strings.Contains(string(dump), `"`+base64.StdEncoding.EncodeToString([]byte(roots))+`"`)
	})
}
