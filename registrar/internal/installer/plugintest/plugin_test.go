// Package plugintest runs the real plugin with the configuration that the installer writes.
package plugintest

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/containernetworking/cni/pkg/invoke"
	"github.com/containernetworking/cni/pkg/types"
	types100 "github.com/containernetworking/cni/pkg/types/100"
	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/installer"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/repo"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
	"github.com/portolan-mesh/portolan/testdata"
)

// binEnv passes the directory of the built binaries from the first stage of the sandbox to the later stages.
const binEnv = "PORTOLAN_TEST_BIN"

// The binaries are built once, outside the sandbox, because go may have to download
// modules. The tests run inside, so that their pins are removed with it.
func TestMain(m *testing.M) {
	dir, inside := os.LookupEnv(binEnv)
	if !inside {
		var err error
		if dir, err = buildBinaries(); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
	}
	code := sandbox.Run(m.Run)
	if !inside {
		_ = os.RemoveAll(dir)
	}
	os.Exit(code)
}

func buildBinaries() (string, error) {
	dir, err := os.MkdirTemp("", "portolan-bin")
	if err != nil {
		return "", err
	}
	for _, pkg := range []string{"plugins/portolan", "plugins/portolan/testdata/primary"} {
		cmd := exec.Command("go", "build", "-trimpath", "-ldflags=-s -w", "-tags=grpcnotrace", "-o", dir+"/", "./"+pkg)
		cmd.Dir, cmd.Env = repo.Path("."), append(os.Environ(), "CGO_ENABLED=0")
		if out, err := cmd.CombinedOutput(); err != nil {
			return "", fmt.Errorf("%v: %w: %s", cmd.Args, err, out)
		}
	}
	return dir, os.Setenv(binEnv, dir)
}

// node is a node without a registrar, whose primary's list has our entry.
type node struct {
	t    *testing.T
	dir  string
	conf string
	bin  string
	cfg  installer.Config
	// result is the primary plugin's CNI result.
	result []byte
}

func newNode(t *testing.T, file string) *node {
	t.Helper()
	dir, err := os.MkdirTemp("", "inst") //nolint:usetesting // short enough for the path of a socket
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	n := &node{t: t, dir: dir, conf: filepath.Join(dir, "net.d"), bin: filepath.Join(dir, "bin")}
	if n.result, err = testdata.CNI.ReadFile("cni/result-1.0.0.json"); err != nil {
		t.Fatal(err)
	}
	primary := fmt.Sprintf(`"type":"primary","log":%q,"result":%s`, filepath.Join(dir, "primary.log"), n.result)
	text := fmt.Sprintf(`{"cniVersion":"1.0.0","name":"net",%s}`, primary)
	if strings.HasSuffix(file, ".conflist") {
		text = fmt.Sprintf(`{"cniVersion":"1.0.0","name":"net","plugins":[{%s}]}`, primary)
	}
	err = errors.Join(os.Mkdir(n.conf, 0o750), os.Mkdir(n.bin, 0o750), os.Symlink(filepath.Join(os.Getenv(binEnv), "primary"), filepath.Join(n.bin, "primary")))
	if err := errors.Join(err, os.WriteFile(filepath.Join(n.conf, file), []byte(text), 0o600)); err != nil {
		t.Fatal(err)
	}
	n.cfg = installer.Config{
		ConfDir: n.conf, BinDir: n.bin, Source: filepath.Join(os.Getenv(binEnv), "portolan"), OwnedName: "00-portolan.conflist",
		Entry: installer.Entry{
			Socket: filepath.Join(dir, "cni.sock"), SpoolDir: filepath.Join(dir, "spool"), NetnsDir: filepath.Join(dir, "netns"),
			BypassNamespaces: []string{"kube-system", "mesh-system"},
		},
		Poll: time.Minute, Now: time.Now, Log: slog.New(slog.DiscardHandler),
	}
	i, err := installer.New(n.cfg)
	if err != nil {
		t.Fatal(err)
	}
	if s := i.Install(t.Context()); !s.Chained {
		t.Fatalf("not installed: %+v", s)
	}
	return n
}

// confList returns the list that the runtime loads.
func (n *node) confList() *libcni.NetworkConfigList {
	n.t.Helper()
	paths, err := libcni.ConfFiles(n.conf, []string{".conf", ".conflist", ".json"})
	if err != nil || len(paths) == 0 {
		n.t.Fatalf("files %v, %v", paths, err)
	}
	l, err := libcni.NetworkConfFromFile(paths[0])
	if err != nil {
		n.t.Fatal(err)
	}
	return l
}

func (n *node) cniConfig() *libcni.CNIConfig {
	return libcni.NewCNIConfigWithCacheDir([]string{n.bin, os.Getenv(binEnv)}, filepath.Join(n.dir, "cache"), &invoke.DefaultExec{RawExec: &invoke.RawExec{Stderr: os.Stderr}})
}

func runtimeConf(netns *netnstest.Namespace, namespace string, annotations map[string]string) *libcni.RuntimeConf {
	return &libcni.RuntimeConf{
		ContainerID: "c1", NetNS: netns.Path, IfName: "eth0",
		Args:           [][2]string{{"IgnoreUnknown", "1"}, {"K8S_POD_NAMESPACE", namespace}, {"K8S_POD_NAME", "web-0"}},
		CapabilityArgs: map[string]any{"io.kubernetes.cri.pod-annotations": annotations},
	}
}

// While no installer runs, a change of the primary plugin's file fails one ADD, even in a bypassed namespace. The next one has the
// new configuration, and still calls the plugin.
func TestSourceChangesWithoutInstaller(t *testing.T) {
	n, netns := newNode(t, "10-net.conflist"), netnstest.New(t)
	netns.SetUp(t, "lo", "10.1.0.5/16", "fd01::5/64")
	source := filepath.Join(n.conf, "10-net.conflist")
	text, err := os.ReadFile(source)
	if err := errors.Join(err, os.WriteFile(source, []byte(strings.Replace(string(text), `"net"`, `"changed"`, 1)), 0o600)); err != nil {
		t.Fatal(err)
	}
	_, err = n.cniConfig().AddNetworkList(t.Context(), n.confList(), runtimeConf(netns, "kube-system", nil))
	if failure, ok := errors.AsType[*types.Error](err); !ok || failure.Code != types.ErrTryAgainLater || !strings.HasPrefix(failure.Msg, source+" has changed") {
		t.Errorf("with the old configuration: %v", err)
	}
	list := n.confList()
	if _, err := n.cniConfig().AddNetworkList(t.Context(), list, runtimeConf(netns, "kube-system", nil)); err != nil || list.Name != "changed" || len(list.Plugins) != 2 {
		t.Errorf("with %s: %v", list.Bytes, err)
	}
}

// The configuration that the installer writes works with the plugin, for a list and for a single
// configuration. A pod in the mesh's namespace starts without a registrar. A pod that opts in waits, with a
// message that names the registrar's DaemonSet. After uninstalling, DEL with the old list still succeeds and
// prints nothing.
func TestInstalledPlugin(t *testing.T) {
	for _, file := range []string{"10-net.conflist", "10-net.conf"} {
		t.Run(file, func(t *testing.T) {
			n, netns, meshed := newNode(t, file), netnstest.New(t), map[string]string{"endpoint.aether.io/ports": "8080"}
			netns.SetUp(t, "lo", "10.1.0.5/16", "fd01::5/64") // the addresses that the primary reports
			list := n.confList()
			got, err := n.cniConfig().AddNetworkList(t.Context(), list, runtimeConf(netns, "mesh-system", meshed))
			if err != nil {
				t.Fatalf("a pod of the mesh's own namespace: %v", err)
			}
			want, err := types100.NewResult(n.result) // the fields that the library knows
			if d := cmp.Diff(want, got); err != nil || d != "" {
				t.Errorf("%v, result (-primary +chain):\n%s", err, d)
			}
			_, err = n.cniConfig().AddNetworkList(t.Context(), list, runtimeConf(netns, "shop", meshed))
			var failure *types.Error
			if !errors.As(err, &failure) || failure.Code != types.ErrTryAgainLater {
				t.Fatalf("a pod of the mesh: %v, want code %d", err, types.ErrTryAgainLater)
			}
			for _, want := range []string{n.cfg.Entry.Socket, "DaemonSet portolan-registrar"} {
				if !strings.Contains(failure.Msg, want) {
					t.Errorf("%q does not name %q", failure.Msg, want)
				}
			}
			changes, err := installer.Uninstall(t.Context(), n.conf)
			if err != nil || len(changes) != 1 {
				t.Fatalf("uninstalled %v, %v", changes, err)
			}
			if err := n.cniConfig().DelNetworkList(t.Context(), list, runtimeConf(netns, "shop", meshed)); err != nil {
				t.Errorf("DEL with the old list: %v", err)
			}
			n.delAlone(list.Plugins[len(list.Plugins)-1].Bytes)
		})
	}
}

// delAlone calls the plugin like a runtime that still has the old configuration.
func (n *node) delAlone(conf []byte) {
	n.t.Helper()
	cmd := exec.CommandContext(n.t.Context(), filepath.Join(n.bin, "portolan"))
	cmd.Env = []string{"CNI_COMMAND=DEL", "CNI_CONTAINERID=c1", "CNI_IFNAME=eth0", "CNI_NETNS=", "CNI_PATH=" + n.bin}
	cmd.Stdin = bytes.NewReader(bytes.Replace(conf, []byte("{"), []byte(`{"cniVersion":"1.0.0","name":"net",`), 1))
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	if out, err := cmd.Output(); err != nil || len(out) > 0 {
		n.t.Errorf("DEL alone: %v, standard output %q, standard error %s", err, out, &stderr)
	}
}
