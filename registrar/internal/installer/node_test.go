package installer

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/prometheus/client_golang/prometheus"
	"go.uber.org/goleak"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// waitTimeout limits every wait; only a failing test reaches it.
const waitTimeout = 30 * time.Second

// testNode is the part of a node that an installer uses.
type testNode struct {
	t    *testing.T
	cfg  Config
	conf string
	logs *logs
	mu   sync.Mutex
	time time.Time // guarded by mu
	// inPlace makes its installers behave as after a primary plugin has rejected the owned list.
	inPlace bool
	// metrics of each installer.
	metrics map[*Installer]*prometheus.Registry
}

// logs stores the log.
type logs struct {
	mu   sync.Mutex
	text strings.Builder // guarded by mu
}

func (l *logs) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *logs) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

// primaryPlugins are the primary plugins in the tests.
func primaryPlugins() []string { return []string{"bridge", "calico", ciliumType, "flannel", "multi"} }

// newTestNode creates an empty configuration directory, and a plugin to install. Only advance moves the
// clock.
func newTestNode(t *testing.T) *testNode {
	t.Helper()
	dir := t.TempDir()
	n := &testNode{t: t, conf: filepath.Join(dir, "net.d"), logs: &logs{}, time: time.Unix(1e9, 0), metrics: make(map[*Installer]*prometheus.Registry)}
	source := filepath.Join(dir, "portolan.source")
	if err := os.WriteFile(source, []byte(strings.Repeat("the plugin ", 20000)), 0o600); err != nil {
		t.Fatal(err)
	}
	n.cfg = Config{
		ConfDir: n.conf, BinDir: filepath.Join(dir, "bin"), Source: source, OwnedName: "02-own.conflist", Instance: "a",
		Poll: time.Hour, Now: n.now, Log: slog.New(slog.NewTextHandler(n.logs, nil)),
	}
	for _, dir := range []string{n.conf, n.cfg.BinDir} {
		if err := os.Mkdir(dir, 0o750); err != nil {
			t.Fatal(err)
		}
	}
	for _, primary := range primaryPlugins() {
		writeFile(t, n.cfg.BinDir, primary, "a plugin")
	}
	return n
}

// newInPlaceNode is like newTestNode for a node whose installers edit the primary plugin's file.
func newInPlaceNode(t *testing.T) *testNode {
	t.Helper()
	n := newTestNode(t)
	n.inPlace = true
	return n
}

func (n *testNode) now() time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.time
}

func (n *testNode) advance(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.time = n.time.Add(d)
}

// newInstaller creates an Installer that does not run yet.
func (n *testNode) newInstaller(change func(*Config)) *Installer {
	n.t.Helper()
	cfg, reg := n.cfg, prometheus.NewRegistry()
	cfg.Metrics = reg
	if change != nil {
		change(&cfg)
	}
	i, err := New(cfg)
	if err != nil {
		n.t.Fatal(err)
	}
	if n.metrics[i] = reg; n.inPlace {
		i.backoff.lost = maxLost
	}
	return i
}

// runInstaller runs an Installer; stop stops it and waits.
func (n *testNode) runInstaller(change func(*Config)) (i *Installer, stop func()) {
	n.t.Helper()
	i = n.newInstaller(change)
	ctx, cancel := context.WithCancel(n.t.Context())
	done := make(chan error, 1)
	go func() { done <- i.Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-done; err != nil {
			n.t.Errorf("the installer ended with %v", err)
		}
	})
	n.t.Cleanup(stop)
	return i, stop
}

// writeFile writes a file in place, as a primary does with a shell's redirection.
func writeFile(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func (n *testNode) writeConf(name, text string) { n.t.Helper(); writeFile(n.t, n.conf, name, text) }

// writeConfAtomically writes a temporary file and renames it.
func (n *testNode) writeConfAtomically(name, text string) {
	n.t.Helper()
	writeFile(n.t, n.conf, name+".new", text)
	n.renameConf(name+".new", name)
}

func (n *testNode) renameConf(from, to string) {
	n.t.Helper()
	if err := os.Rename(filepath.Join(n.conf, from), filepath.Join(n.conf, to)); err != nil {
		n.t.Fatal(err)
	}
}

func (n *testNode) removeConf(name string) {
	n.t.Helper()
	if err := os.Remove(filepath.Join(n.conf, name)); err != nil {
		n.t.Fatal(err)
	}
}

// readConf returns the content of a file, "" if there is none.
func (n *testNode) readConf(name string) string {
	n.t.Helper()
	text, err := os.ReadFile(filepath.Join(n.conf, name))
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		n.t.Fatal(err)
	}
	return string(text)
}

// confNames lists the configurations.
func (n *testNode) confNames() []string {
	n.t.Helper()
	paths, err := libcni.ConfFiles(n.conf, []string{".conf", ".conflist", ".json"})
	if err != nil {
		n.t.Fatal(err)
	}
	slices.Sort(paths)
	for k := range paths {
		paths[k] = filepath.Base(paths[k])
	}
	return paths
}

// loadConfList reads the configurations like containerd: the first file, by libcni. containerd's
// own code is not among our modules, but it uses libcni too.
func loadConfList(dir string) (*libcni.NetworkConfigList, error) {
	paths, err := libcni.ConfFiles(dir, []string{".conf", ".conflist", ".json"})
	if err != nil {
		return nil, err
	}
	if len(paths) == 0 {
		return nil, errors.New("no network configuration")
	}
	slices.Sort(paths)
	if filepath.Ext(paths[0]) == ".conflist" {
		return libcni.ConfListFromFile(paths[0])
	}
	text, err := os.ReadFile(paths[0])
	if err != nil {
		return nil, err
	}
	conf, err := libcni.NetworkPluginConfFromBytes(text)
	if err != nil {
		return nil, err
	}
	return libcni.ConfListFromConf(conf) //nolint:staticcheck // SA1019: containerd calls it, and this function stands for containerd
}

// pluginTypes returns the plugins that the runtime would call.
func (n *testNode) pluginTypes() string {
	l, err := loadConfList(n.conf)
	if err != nil {
		return err.Error()
	}
	var out []string
	for _, p := range l.Plugins {
		out = append(out, p.Network.Type)
	}
	return strings.Join(out, ",")
}

// awaitTypes waits until the runtime would call these plugins.
func (n *testNode) awaitTypes(types string) {
	n.t.Helper()
	wait.Until(n.t, "the chain "+types, func() bool { return n.pluginTypes() == types })
}

// readMetric reads one of an installer's metrics.
func (n *testNode) readMetric(i *Installer, name string) int {
	n.t.Helper()
	families, err := n.metrics[i].Gather()
	if err != nil {
		n.t.Fatal(err)
	}
	for _, f := range families {
		if f.GetName() == "portolan_cni_"+name {
			m := f.GetMetric()[0]
			return int(m.GetGauge().GetValue() + m.GetCounter().GetValue())
		}
	}
	n.t.Fatalf("there is no metric %s", name)
	return 0
}
