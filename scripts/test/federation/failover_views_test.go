package federation

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/clusterpair"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// nodeKubectl replaces kubectl on a node. It runs the commands of the registrar's pod from the directory $BIN.
const nodeKubectl = `#!/bin/sh
case "$*" in
"get nodes"*) echo 'node1 True' ;;
*name=portolan-registrar*) echo 'node1 registrar-a' ;;
exec*) shift 7; exec "$BIN/$@" --admin-socket=/run/portolan/admin.sock ;;
*/apis/*) echo '{"items": []}' ;;
esac
`

// awaitPlugin waits until a command of the kubectl plugin, for the Services' namespace, prints a match of the pattern.
func awaitPlugin(t *testing.T, c *clusterpair.Cluster, pattern string, args ...string) {
	t.Helper()
	dir, bin := t.TempDir(), repo.Path("bin")
	if err := os.WriteFile(filepath.Join(dir, "kubectl"), []byte(nodeKubectl), 0o700); err != nil {
		t.Fatal(err)
	}
	argv := append([]string{
		"env", "KUBECONFIG=" + os.DevNull, "PATH=" + dir, "BIN=" + bin, filepath.Join(bin, "kubectl-portolan"), "-n", clusterpair.Namespace,
	}, args...)
	wait.Within(t, waitTimeout, func() string {
		out, err := c.Mesh.Exec(t.Context(), argv...)
		if !regexp.MustCompile(pattern).MatchString(out) {
			return fmt.Sprintf("%v in %s (%v) does not match %s:\n%s", args, c.Name, err, pattern, out)
		}
		return ""
	})
}

// During a failover, top names the peer in the calling mesh. In the exporting mesh, top lists the caller under the Service's
// port, and access lists it under the target port.
func TestFailoverViews(t *testing.T) {
	w := startFailoverWorld(t)
	_, b := w.deployBoth(t, "payments")
	createImport(t, w.B, "payments-a", "mesh-a/payments")
	b.ListEndpoints(t, b.pod.Unready())
	awaitHTTP(t, w.web, b.Address(80), "200 payments-a:8080")
	awaitTCP(t, w.web, b.Address(5432), "payments-a")
	wantOpen := openTCP(t, w.web, b.Address(5432), "payments-a")
	calls := callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=20")

	awaitPlugin(t, w.B, `\npayments +80→8080 +http +0/1 +[1-9][0-9.]+ +0 .*\n  failed over to mesh-a\n`+
		`payments +5432 +tcp +0/1 .* 1( +\S+)?\n  failed over to mesh-a\npayments-a +80 +http +0/0 .*\n  failed over to mesh-a\n`, "top", "--interval=1s", "--sort=name")
	awaitPlugin(t, w.A, `\npayments +80→8080 +http +`+webIdentity+` +[1-9][0-9.]+ +0 .*\npayments +5432 +tcp +`+webIdentity+` `,
		"top", "payments", "--interval=1s", "--sort=name")
	awaitPlugin(t, w.A, `port 80→8080: .*\n +`+webIdentity+` +allowed `, "access", "payments")
	calls.Stop(t, load.Want{From: []string{"payments-a:8080"}})

	b.ListEndpoints(t, b.pod.Endpoint)
	awaitPlugin(t, w.B, `\npayments +5432 +tcp +1/1 .* 1( +\S+)?\n  includes calls to mesh-a\n`, "top", "--interval=1s")
	wantOpen()
}
