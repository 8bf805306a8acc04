package upgrade

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
)

// recordRotation starts a move from the built-in CA to a company's CA, and records the signer's objects in that state.
// The signer then holds both CAs, each with its role.
func (r recording) recordRotation(t *testing.T, k *controlPlane) {
	t.Helper()
	dir := createCA(t)
	k.Kubectl(t, "create", "secret", "tls", "portolan-issuer", "--cert="+filepath.Join(dir, "tls.crt"), "--key="+filepath.Join(dir, "tls.key"))
	k.Apply(t, readFile(t, filepath.Join(r.source, "registrar/deploy/components/issuer/rbac.yaml")))
	k.Signer.Signal(t, syscall.SIGTERM)
	<-k.Signer.Ended()
	k.StartSigner(t, k.registrar, "--issuer-secret=portolan-issuer", "--vip-range=198.18.0.0/15", "--vip-range6=fd70:6f72:746f::/64")

	var status struct{ Signing struct{ Root string } }
	must(t, json.Unmarshal([]byte(k.awaitCAStatus(t, `"pending"`)), &status))
	// `kubectl portolan ca rotate` would also take the next steps.
	request := fmt.Sprintf(`{"id":"recorded","step":"start","to":"secret","revision":"/%s/"}`, status.Signing.Root)
	k.Kubectl(t, "annotate", "configmap/portolan-roots", "portolan.aether.io/ca-request="+request)
	k.awaitCAStatus(t, `"trusting"`)
	writeFile(t, filepath.Join(r.dir, "cluster/ca-rotating.yaml"), k.dumpObjects(t, "secret/portolan-ca", "configmap/portolan-roots"))
}

// createCA returns a new directory with a self-signed CA in tls.crt and tls.key.
func createCA(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	runCommand(t, dir, "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-noenc", "-days", "3650",
		"-subj", "/CN=Example Company CA", "-addext", "keyUsage=critical,keyCertSign", "-keyout", "tls.key", "-out", "tls.crt")
	return dir
}

// awaitCAStatus waits until the status that the signer publishes contains a text, and returns the status.
func (k *controlPlane) awaitCAStatus(t *testing.T, text string) (status string) {
	t.Helper()
	nodetest.Eventually(t, waitTimeout, func() string {
		if status = k.Kubectl(t, "get", "configmap/portolan-roots", "-o", `jsonpath={.data.status\.json}`); !strings.Contains(status, text) {
			return fmt.Sprintf("the CA's status lacks %s: %s", text, status)
		}
		return ""
	})
	return status
}
