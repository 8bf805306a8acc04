package node

import (
	"errors"
	"io"
	"io/fs"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const primaryList = `{"cniVersion":"1.1.0","name":"net","plugins":[{"type":"bridge"}]}
`

// The registrar installs the plugin and keeps it installed. If the runtime would not call the
// plugin, the registrar is not ready and names the file. The plugin stays installed when the
// registrar stops; `registrar uninstall` then removes it.
func TestInstall(t *testing.T) {
	dir := t.TempDir()
	conf, bin := filepath.Join(dir, "net.d"), filepath.Join(dir, "cni-bin")
	list, plugin := filepath.Join(conf, "10-net.conflist"), filepath.Join(bin, "portolan")
	writeFile(t, list, primaryList)
	writeFile(t, filepath.Join(bin, "bridge"), "marks the runtime's plugin directory")
	n := startNode(t, node.Options{RegistrarFlags: []string{"--cni-conf-dir", conf, "--cni-bin-dir", bin}})
	owned := filepath.Join(conf, "00-multus-portolan.conflist")
	chained := func() bool {
		text, _ := os.ReadFile(owned)
		return strings.Contains(string(text), `"portolan"`) && readFile(t, list) == primaryList
	}
	if !chained() {
		t.Fatalf("the registrar is ready, and the plugin is not in %s", owned)
	}
	if readFile(t, plugin) != readFile(t, n.Binary("portolan")) {
		t.Error("the installed plugin is not the one beside the registrar")
	}
	if value, err := n.Metric(t.Context(), "portolan_cni_chained"); err != nil || value != "1" {
		t.Errorf("portolan_cni_chained is %q, %v", value, err)
	}

	if err := errors.Join(os.Remove(owned), os.Remove(plugin)); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, readyTimeout, func() string {
		if _, err := os.Stat(plugin); err != nil || !chained() {
			return "no repair: " + readFile(t, list)
		}
		return ""
	})

	bad := filepath.Join(conf, "00-bad.conf")
	writeFile(t, bad, "")
	wait.Within(t, readyTimeout, func() string {
		if code, text := getReadyz(t); code != http.StatusServiceUnavailable || !strings.Contains(text, bad) {
			return "/readyz answers " + text
		}
		return ""
	})
	if err := os.Remove(bad); err != nil {
		t.Fatal(err)
	}
	wait.Within(t, readyTimeout, func() string {
		if code, text := getReadyz(t); code != http.StatusOK {
			return text
		}
		return ""
	})

	uninstall := func(more ...string) (string, error) {
		args := append([]string{"uninstall", "--cni-conf-dir", conf, "--cni-bin-dir", bin}, more...)
		out, err := exec.CommandContext(t.Context(), n.Binary("registrar"), args...).CombinedOutput()
		return string(out), err
	}
	if out, err := uninstall(); err == nil || !strings.Contains(out, "stop it first") {
		t.Errorf("uninstall while the registrar runs: %s, %v", out, err)
	}
	if err := n.Registrar.Stop(t.Context()); err != nil {
		t.Fatal(err)
	}
	if !chained() {
		t.Error("the registrar's end removed the plugin from the chain")
	}
	if out, err := uninstall(); err != nil || chained() || readFile(t, list) != primaryList {
		t.Errorf("uninstall: %s, %v, list %s", out, err, readFile(t, list))
	}
	if _, err := os.Stat(plugin); err != nil {
		t.Errorf("the binary must stay for DEL: %v", err)
	}
	gone := func(path string) {
		t.Helper()
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is left: %v", path, err)
		}
	}
	gone("/run/portolan/netns")
	gone("/run/portolan/spool")
	const ca = "/var/lib/portolan/ca/ca.pem"
	if _, err := os.Stat(ca); err != nil {
		t.Errorf("the machine's own CA must stay: %v", err)
	}
	if out, err := uninstall("--remove-ca"); err != nil {
		t.Errorf("uninstall with the CA: %s, %v", out, err)
	}
	gone(ca)
}

// getReadyz returns the registrar's response to /readyz.
func getReadyz(t *testing.T) (code int, text string) {
	t.Helper()
	resp, err := http.Get("http://127.0.0.1:15070/readyz")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode, string(body)
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}
