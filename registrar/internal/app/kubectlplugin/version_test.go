package kubectlplugin

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/app/version"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/kubectl"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/text"
)

// buildVersionCluster returns the script of a kubectl whose only registrar runs onVersion for `version`, and onOthers for any
// other command.
func buildVersionCluster(onVersion, onOthers string) string {
	return `
case "$*" in
*"-- registrar version") ` + onVersion + ` ;;
*"-- registrar "*) ` + onOthers + ` ;;
*"get nodes"*) echo node1 ;;
*"get pods"*portolan-registrar*) echo node1 registrar-a ;;
*"get configmap"*) printf %s '{"data": {"status.json": "{}"}}' ;;
*"get --raw"*spec.nodeName%21*) echo '{"items": [{"spec": {"nodeName": "node1"}}]}' ;;
*"get --raw"*) echo '{}' ;;
esac`
}

// A command that fails on a registrar of another version keeps its error, and names both versions. Otherwise no version is blamed.
func TestFailureNamesVersions(t *testing.T) {
	t.Parallel()
	const fails = `echo "registrar: it failed" >&2; exit 1`
	versions := " (the registrar is v0.1.0, but this plugin is " + version.Get() + "): if the registrar does not support this command, use the same version for both"
	for _, args := range []string{"status", "status node1", "version", "check", "access -n shop", "outside -n shop", "top --interval=1ms", "reconnect -n shop", "ca status"} {
		for onVersion, isBlamed := range map[string]bool{"echo v0.1.0": true, "echo " + version.Get(): false, fails: false, "echo '{}'": false} {
			_, out, errText := withKubectl(t, buildVersionCluster(onVersion, fails), strings.Fields(args)...)
			got := text.OneLine(out + strings.ReplaceAll(errText, "kubectl portolan:", "")) // long errors are wrapped
			if !strings.Contains(got, "it failed") || strings.Contains(got, "this plugin is") != isBlamed || isBlamed && !strings.Contains(got, "it failed"+versions) {
				t.Errorf("%s, with %s:\n%s%s", args, onVersion, out, errText)
			}
		}
	}
	if _, out, _ := withKubectl(t, buildVersionCluster("echo v0.1.0", "echo '{}'"), "status"); !strings.Contains(text.OneLine(out), "invalid response"+versions) {
		t.Errorf("with an invalid response:\n%s", out)
	}
	c := &kubectl.Cluster{Program: writeKubectl(t, buildVersionCluster("echo v0.1.0", fails))}
	if _, err := explainAt(t.Context(), c, "node1", "shop/web-1", "db:80"); text.ErrorText(err) != "it failed"+versions {
		t.Errorf("explain: got %v", err)
	}
}

// The version is not queried after a usable response, or after a failure whose cause is known.
func TestVersionIsQueriedOnlyAfterFailure(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ args, onOthers string }{
		{"status", `echo '{"state": "ready"}'`},
		{"status", `echo '{"state": "not ready"}'; exit 2`},
		{"status node1", "echo not ready; exit 2"},
		{"status", "echo 'error: container not found' >&2; exit 1"},
		{"status --request-timeout=2s", "exec sleep 60"},
	} {
		marker := filepath.Join(t.TempDir(), "queried")
		withKubectl(t, buildVersionCluster("touch "+marker, tt.onOthers), strings.Fields(tt.args)...)
		if _, err := os.Stat(marker); err == nil {
			t.Errorf("%s, with %s: the version was queried", tt.args, tt.onOthers)
		}
	}
}
