package cli

import (
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/containernetworking/cni/libcni"

	"github.com/portolan-mesh/portolan/registrar/internal/app/apptest"
	"github.com/portolan-mesh/portolan/registrar/internal/host/destinations"
)

const primaryList = `{
  "cniVersion": "1.0.0",
  "name": "net",
  "plugins": [
    {"type": "bridge"}
  ]
}
`

// For a manual install and uninstall, each command reports what it did and exits with a matching status. Afterward the
// network configuration is unchanged.
func TestInstallByHand(t *testing.T) {
	dir, err := os.MkdirTemp("", "hand") //nolint:usetesting // short enough for the path of a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	conf, bin, socket := filepath.Join(dir, "net.d"), filepath.Join(dir, "bin"), filepath.Join(dir, "cni.sock")
	list, plugin := filepath.Join(conf, "10-net.conflist"), filepath.Join(dir, "portolan")
	apptest.WriteFile(t, plugin, "the plugin")
	install := []string{"install", "--cni-conf-dir", conf, "--cni-bin-dir", bin, "--cni-bin-source", plugin, "--cni-socket", socket}
	uninstall := []string{"uninstall", "--cni-conf-dir", conf, "--cni-bin-dir", bin, "--cni-socket", socket, "--netns-dir", filepath.Join(dir, "netns"), "--spool-dir", filepath.Join(dir, "spool"), "--state-dir", filepath.Join(dir, "state")}

	registrar.CheckRun(t, 1, "install the primary CNI plugin", install...)
	apptest.WriteFile(t, list, primaryList)
	registrar.CheckRun(t, 1, bin+" has no plugin of 10-net.conflist (bridge)", install...)
	apptest.WriteFile(t, filepath.Join(bin, "bridge"), "where the runtime has its plugins")
	owned := filepath.Join(conf, "00-multus-portolan.conflist")
	registrar.CheckRun(t, 0, owned+": the plugin is in the chain", install...)
	out := registrar.CheckRun(t, 0, socket+": nothing listens there yet", install...)
	if strings.Contains(out, "warning: ") {
		t.Errorf("%s", out)
	}
	l, err := libcni.NetworkConfFromFile(owned)
	if err != nil || len(l.Plugins) != 2 || l.Plugins[1].Network.Type != "portolan" || !strings.Contains(string(l.Plugins[1].Bytes), socket) {
		t.Fatalf("list %+v, %v", l, err)
	}

	server, err := net.Listen("unix", socket)
	if err != nil {
		t.Fatal(err)
	}
	registrar.CheckRun(t, 1, socket+" and would restore the plugin", uninstall...)
	_ = server.Close()
	table := destinations.New(filepath.Join(dir, "bpf"))
	if err := table.Open(); err != nil {
		t.Fatal(err)
	}
	table.Close()
	registrar.CheckRun(t, 0, owned+": removed", uninstall...)
	if _, err := os.Stat(filepath.Join(dir, "bpf")); !os.IsNotExist(err) {
		t.Errorf("the BPF pins are left: %v", err)
	}
	if got, err := os.ReadFile(list); err != nil || string(got) != primaryList {
		t.Errorf("left %s, %v", got, err)
	}
	if _, err := os.Stat(filepath.Join(bin, "portolan")); err != nil {
		t.Errorf("the binary must stay: %v", err)
	}
	registrar.CheckRun(t, 0, "no network configuration has the plugin", uninstall...)
	registrar.CheckRun(t, 0, filepath.Join(bin, "portolan")+": removed", append(uninstall, "--remove-binary")...)
	if left, err := os.ReadDir(bin); err != nil || len(left) != 1 {
		t.Errorf("left %v, %v", left, err)
	}
	if left, err := os.ReadDir(conf); err != nil || len(left) != 1 {
		t.Errorf("left %v, %v", left, err)
	}

	apptest.WriteFile(t, list, `{"plugins":[{"type":"portolan"}`)
	registrar.CheckRun(t, 1, list, uninstall...)
	registrar.CheckRun(t, 1, "/nonexistent/net.d", append(uninstall, "--cni-conf-dir", "/nonexistent/net.d")...)
	registrar.CheckRun(t, 1, "--cni-bin-dir", "install", "--cni-bin-dir", "bin")
	registrar.CheckRun(t, 1, "portolan.list", "install", "--cni-conf-dir", conf, "--cni-bin-dir", bin, "--cni-conf-name", "portolan.list")
}
