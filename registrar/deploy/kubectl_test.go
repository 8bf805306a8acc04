package deploy_test

import (
	"fmt"
	"os"
	"os/exec"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/apiservertest"
	"github.com/portolan-mesh/portolan/scripts/harness/programtest"
)

// fewerCollections saves a quarter of the CPU time of kubectl and Helm.
const fewerCollections = "GOGC=400"

// renderManifests returns the rendered manifests of a kustomize directory.
func renderManifests(t *testing.T, dir string) string {
	t.Helper()
	return runShell(t, os.DevNull, `kubectl kustomize "`+dir+`"`)
}

func applyManifests(t *testing.T, server *apiservertest.Server, dir string) {
	t.Helper()
	kubectl(t, server, `kubectl apply --server-side -k "`+dir+`"`)
}

// applyInNamespace applies a kustomize directory with another name for the mesh's namespace, and returns kubectl's output. It
// replaces the name in the text, because the field namespace of an overlay would also repair an object that lacks a namespace.
func applyInNamespace(t *testing.T, server *apiservertest.Server, dir, name string) string {
	t.Helper()
	return kubectl(t, server, fmt.Sprintf(`kubectl kustomize "%s" | sed s/%s/%s/g | kubectl apply --server-side -f -`, dir, namespace, name))
}

// kubectl runs a shell script as the server's administrator and returns its output.
func kubectl(t *testing.T, server *apiservertest.Server, script string) string {
	t.Helper()
	return runShell(t, apiservertest.WriteKubeconfig(t, server.Admin(), ""), script)
}

// runShell runs a script in which kubectl uses only this kubeconfig, and none of the user's files.
func runShell(t *testing.T, kubeconfig, script string) string {
	t.Helper()
	cmd := newShell(t, script)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "HOME=" + t.TempDir(), "KUBECONFIG=" + kubeconfig, fewerCollections}
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return string(out)
}

// newShell returns a command for a script that stops at the first failure, and whose kubectl has the API server's version.
func newShell(t *testing.T, script string) *exec.Cmd {
	t.Helper()
	return exec.CommandContext(t.Context(), "bash", "-euo", "pipefail", "-c", `kubectl() { "$0" kubectl "$@"; }; `+script,
		programtest.Binary(t, "HYPERKUBE", "hyperkube"))
}
