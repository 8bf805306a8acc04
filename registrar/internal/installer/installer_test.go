package installer

import (
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
	"github.com/fsnotify/fsnotify"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

const calico = `{"name":"k8s-pod-network","cniVersion":"0.4.0","type":"calico","ipam":{"type":"calico-ipam"}}`

// After a primary has rewritten its file without our entry, in place or by a rename, the
// entry is added again once, and nothing else in the file differs.
func TestOverwrittenByPrimary(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	i, _ := n.runInstaller(nil)
	n.awaitTypes("flannel,portmap,portolan")
	changed := strings.Replace(flannel, "hairpinMode\": true", "hairpinMode\": false", 1)
	n.writeConf("10-flannel.conflist", changed)
	wait.Until(t, "the entry after a write in place", func() bool { return n.readMetric(i, "reinsertions_total") == 1 })
	n.awaitTypes("flannel,portmap,portolan")
	if got, err := removeEntry([]byte(n.readConf("10-flannel.conflist"))); err != nil || string(got) != changed {
		t.Errorf("the primary's part is %s, %v", got, err)
	}
	n.writeConfAtomically("10-flannel.conflist", flannel)
	wait.Until(t, "the entry after a rename", func() bool { return n.readMetric(i, "reinsertions_total") == 2 })
	n.awaitTypes("flannel,portmap,portolan")
	if got, err := removeEntry([]byte(n.readConf("10-flannel.conflist"))); err != nil || string(got) != flannel {
		t.Errorf("the primary's part is %s, %v", got, err)
	}
	wait.Until(t, "the gauge", func() bool { return n.readMetric(i, "chained") == 1 })
	if got := n.confNames(); !slices.Equal(got, []string{"10-flannel.conflist"}) {
		t.Errorf("files %v", got)
	}
	if s := i.State(); !s.Chained || s.Problem != "" || s.File != filepath.Join(n.conf, "10-flannel.conflist") {
		t.Errorf("state %+v", s)
	}
}

// Changes are noticed immediately, even if the directory's path is not in canonical form.
func TestDirWithSlash(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	n.runInstaller(func(c *Config) { c.ConfDir += "/" })
	n.awaitTypes("flannel,portmap,portolan")
	for range 2 { // the new binary leads to a check as well
		n.writeConf("10-flannel.conflist", flannel)
		n.awaitTypes("flannel,portmap,portolan")
	}
}

// After a primary has renamed other files and added its own, the entry goes into the file
// that the runtime loads. The renamed file stays unchanged.
func TestFollowsRename(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("05-x.conflist", strings.Replace(flannel, "cbr0", "x", 1))
	n.runInstaller(nil)
	n.awaitTypes("flannel,portmap,portolan")
	aside := n.readConf("05-x.conflist")
	n.renameConf("05-x.conflist", "05-x.conflist.cilium_bak")
	n.writeConf("05-cilium.conflist", cilium)
	n.awaitTypes("cilium-cni,portolan")
	if got := n.readConf("05-x.conflist.cilium_bak"); got != aside {
		t.Errorf("the file that was put aside was changed to %s", got)
	}
	if got := n.confNames(); !slices.Equal(got, []string{"05-cilium.conflist"}) {
		t.Errorf("files %v", got)
	}
}

// A single configuration is not changed. The installer adds an owned list that sorts before
// it and updates that when its source changes. Uninstalling removes only the list.
func TestSingleConfiguration(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-x.conf", calico)
	i, stop := n.runInstaller(nil)
	n.awaitTypes("calico,portolan")
	if n.readConf("10-x.conf") != calico || !slices.Equal(n.confNames(), []string{"02-own.conflist", "10-x.conf"}) {
		t.Errorf("files %v, foreign one %s", n.confNames(), n.readConf("10-x.conf"))
	}
	n.writeConf("10-x.conf", strings.Replace(calico, "calico-ipam", "host-local", 1))
	wait.Until(t, "the change of the source", func() bool { return strings.Contains(n.readConf("02-own.conflist"), "host-local") })
	if got := n.readMetric(i, "reinsertions_total"); got != 0 {
		t.Errorf("%d re-insertions, although the entry was never missing", got)
	}
	stop()
	changes, err := Uninstall(t.Context(), n.conf)
	if err != nil || len(changes) != 1 || n.pluginTypes() != "calico" || !slices.Equal(n.confNames(), []string{"10-x.conf"}) {
		t.Errorf("uninstalled %v, %v: %v, chain %s", changes, err, n.confNames(), n.pluginTypes())
	}
}

// An owned list sorts before its source, whatever the source's name, and replaces an older
// owned list. If no name can sort first, the state reports it.
func TestOwnedListIsFirst(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-x.conf", calico)
	i := n.newInstaller(nil)
	i.Install(t.Context())
	n.writeConf("01-multi.conf", strings.Replace(calico, `"calico"`, `"multi"`, 1))
	i.Install(t.Context())
	if got, want := n.confNames(), []string{"00-02-own.conflist", "01-multi.conf", "10-x.conf"}; !slices.Equal(got, want) || n.pluginTypes() != "multi,portolan" {
		t.Errorf("files %v, chain %s", got, n.pluginTypes())
	}
	n.writeConf("!.conf", calico)
	if s := i.Install(t.Context()); s.Chained || !strings.Contains(s.Problem, "!.conf would be loaded before the owned list 02-own.conflist") {
		t.Errorf("state %+v", s)
	}
}

// Multus calls the first configuration whose name does not begin with 00-multus. This is always the primary
// plugin's own, without our entry, even when Multus is installed later or restarts.
func TestMultus(t *testing.T) {
	t.Parallel()
	const multus = `{"cniVersion":"0.3.1","name":"multus-cni-network","type":"multus-shim","clusterNetwork":"/host/etc/cni/net.d/10-flannel.conflist"}`
	n := newTestNode(t)
	writeFile(t, n.cfg.BinDir, "multus-shim", "a plugin")
	n.writeConf("10-flannel.conflist", flannel)
	i := n.newInstaller(func(c *Config) { c.OwnedName = "00-multus-portolan.conflist" })
	i.Install(t.Context())
	if got := n.confNames(); !slices.Equal(got, []string{"00-multus-portolan.conflist", "10-flannel.conflist"}) {
		t.Errorf("Multus would choose its primary network from %v", got)
	}
	n.writeConf("00-multus.conf", multus)
	for _, chain := range []string{"multus-shim,portolan", "flannel,portmap,portolan", "multus-shim,portolan"} {
		i.Install(t.Context())
		names := n.confNames()
		called := slices.IndexFunc(names, func(name string) bool { return !strings.HasPrefix(name, "00-multus") })
		if n.pluginTypes() != chain || names[called] != "10-flannel.conflist" || n.readConf("10-flannel.conflist") != flannel {
			t.Errorf("chain %s, want %s; Multus calls %s of %v: %s", n.pluginTypes(), chain, names[called], names, n.readConf(names[called]))
		}
		if chain == "multus-shim,portolan" {
			n.removeConf("00-multus.conf") // Multus's daemon does so when it exits
		} else {
			n.writeConf("00-multus.conf", multus)
		}
	}
}

// A list that is a symbolic link is not replaced; the installer adds an owned list.
func TestSymbolicLink(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	target := filepath.Join(t.TempDir(), "real.conflist")
	writeFile(t, filepath.Dir(target), filepath.Base(target), flannel)
	if err := os.Symlink(target, filepath.Join(n.conf, "10-flannel.conflist")); err != nil {
		t.Fatal(err)
	}
	n.newInstaller(nil).Install(t.Context())
	text, err := os.ReadFile(target)
	info, errL := os.Lstat(filepath.Join(n.conf, "10-flannel.conflist"))
	if err != nil || errL != nil || string(text) != flannel || info.Mode().Type() != fs.ModeSymlink {
		t.Errorf("the link or its file was changed: %v, %v", err, errL)
	}
	if n.pluginTypes() != "flannel,portmap,portolan" {
		t.Errorf("chain %s", n.pluginTypes())
	}
}

// Uninstalling replaces a link to a list that calls the plugin with a regular file. The file gets the list's
// mode, not the link's world-writable mode.
func TestUninstallFromSymbolicLink(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	text, err := insertEntry([]byte(flannel), []byte(entryText))
	if err != nil {
		t.Fatal(err)
	}
	target, link := filepath.Join(t.TempDir(), "real.conflist"), filepath.Join(n.conf, "10-flannel.conflist")
	if err := errors.Join(os.WriteFile(target, text, 0o640), os.Symlink(target, link)); err != nil {
		t.Fatal(err)
	}
	if _, err := Uninstall(t.Context(), n.conf); err != nil {
		t.Fatal(err)
	}
	if info, err := os.Lstat(link); err != nil || info.Mode() != 0o640 || n.pluginTypes() != "flannel,portmap" {
		t.Errorf("mode %v, %v, chain %s", info.Mode(), err, n.pluginTypes())
	}
}

// Of two instances, the later instance is the owner. The earlier instance changes nothing, during its checks
// or on exit, even if the removal is certain. The owner cleans up on exit.
func TestTwoInstances(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	gone := func(c *Config) { c.Removal = removal{removed: true} }
	a, stopA := n.runInstaller(gone)
	n.awaitTypes("flannel,portmap,portolan")
	b, stopB := n.runInstaller(func(c *Config) {
		gone(c)
		c.Instance, c.Entry = "b", Entry{Socket: "/new.sock"}
	})
	wait.Until(t, "the entry of the later instance", func() bool { return strings.Contains(n.readConf("10-flannel.conflist"), "/new.sock") })
	wait.Until(t, "its count", func() bool { return n.readMetric(b, "conf_writes_total") == 1 })
	before := n.readConf("10-flannel.conflist")
	n.writeConf("99-x.conflist", flannel) // both check
	stopA()
	if got := n.readConf("10-flannel.conflist"); got != before || !a.State().Chained {
		t.Errorf("the earlier instance left %s, state %+v", got, a.State())
	}
	if wa, wb := n.readMetric(a, "conf_writes_total"), n.readMetric(b, "conf_writes_total"); wa != 1 || wb != 1 {
		t.Errorf("the instances wrote against each other: %d and %d writes", wa, wb)
	}
	stopB()
	if got := n.readConf("10-flannel.conflist"); got != flannel {
		t.Errorf("the later instance left %s", got)
	}
	if _, err := os.Stat(filepath.Join(n.conf, markerName)); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the marker is left: %v", err)
	}
}

// A replaced instance takes over if the entry is missing for longer than a running owner
// needs to repair it, and not before.
func TestTakeover(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	a := n.newInstaller(nil)
	a.Install(t.Context())
	n.newInstaller(func(c *Config) { c.Instance = "b" }).Install(t.Context())
	n.writeConf("10-flannel.conflist", flannel)
	for range 2 {
		if s := a.Install(t.Context()); s.Chained {
			t.Fatalf("the replaced instance wrote: %+v", s)
		}
		n.advance(takeoverDelay - time.Second)
	}
	n.advance(time.Second)
	if s := a.Install(t.Context()); !s.Chained {
		t.Errorf("not taken over: %+v", s)
	}
}

// A runtime that reads continuously always finds a file, and never a partial file, while the files are
// replaced 10,000 times (1,000 with -short).
func TestReaderSeesWholeFiles(t *testing.T) {
	if info, err := os.Stat("/dev/shm"); err == nil && info.IsDir() {
		t.Setenv("TMPDIR", "/dev/shm") // 20,000 disk syncs take minutes
	}
	n := newTestNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	path := filepath.Join(n.conf, "10-flannel.conflist")
	stop, read := make(chan struct{}), make(chan int)
	go func() {
		loads := 0
		defer func() { read <- loads }()
		for {
			select {
			case <-stop:
				return
			default:
			}
			paths, err := libcni.ConfFiles(n.conf, confExtensions())
			if err != nil || len(paths) != 1 {
				t.Errorf("files %v: %v", paths, err)
				return
			}
			if l, err := libcni.ConfListFromFile(paths[0]); err != nil || len(l.Plugins) < 2 {
				t.Errorf("read a part: %v", err)
				return
			}
			loads++
		}
	}()
	old, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	rounds := 5000
	if testing.Short() {
		rounds /= 10
	}
	for range rounds {
		for _, edit := range []func([]byte) ([]byte, error){
			func(text []byte) ([]byte, error) { return insertEntry(text, []byte(entryText)) }, removeEntry,
		} {
			text, err := edit(old)
			if err == nil {
				err = replaceConf(path, path, old, text)
			}
			if err != nil {
				t.Fatal(err)
			}
			old = text
		}
	}
	close(stop)
	if loads := <-read; loads == 0 {
		t.Error("nothing was read meanwhile")
	} else {
		t.Logf("%d loads during 10,000 writes", loads)
	}
}

// If the plugin's binary is unlinked, or another process changes its mode or content, it is restored. Other
// binaries are not touched.
func TestBinaryIsRestored(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	i, _ := n.runInstaller(nil)
	n.awaitTypes("flannel,portmap,portolan")
	target, source := filepath.Join(n.cfg.BinDir, "portolan"), readFile(t, n.cfg.Source)
	writeFile(t, n.cfg.BinDir, "loopback", "other")
	others := len(primaryPlugins())
	for copies, damage := range []func() error{
		func() error { return os.Remove(target) },
		func() error { return os.Chmod(target, 0o600) },
		func() error { return os.WriteFile(target, []byte(strings.ToUpper(source)), 0o600) },
		func() error { return os.WriteFile(target, nil, 0o600) },
	} {
		if err := damage(); err != nil {
			t.Fatal(err)
		}
		wait.Until(t, "the restored binary", func() bool { return n.readMetric(i, "binary_copies_total") == copies+2 })
		info, err := os.Stat(target)
		if err != nil || info.Mode() != 0o755 || readFile(t, target) != source {
			t.Errorf("after damage %d: %v, %v", copies, info, err)
		}
	}
	names, err := filepath.Glob(filepath.Join(n.cfg.BinDir, "*"))
	if err != nil || len(names) != others+2 || readFile(t, filepath.Join(n.cfg.BinDir, "loopback")) != "other" {
		t.Errorf("binaries %v, %v", names, err)
	}
}

// onLog is a log's output that calls a function with each line.
type onLog func(line string)

func (f onLog) Write(p []byte) (int, error) {
	f(string(p))
	return len(p), nil
}

// A binary that another process changes immediately after its installation is restored too.
func TestBinaryChangedAfterCopy(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	target, isChanged := filepath.Join(n.cfg.BinDir, "portolan"), false
	i := n.newInstaller(func(c *Config) {
		c.Log = slog.New(slog.NewTextHandler(onLog(func(line string) {
			if !isChanged && strings.Contains(line, "plugin installed") {
				isChanged = os.Chmod(target, 0o600) == nil
			}
		}), nil))
	})
	i.Install(t.Context())
	i.Install(t.Context())
	if info, err := os.Stat(target); !isChanged || err != nil || info.Mode() != 0o755 {
		t.Errorf("changed: %t, and then %v (%v)", isChanged, info, err)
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

// Without a watch the directories are polled. This is counted and reported, and the registrar is still ready.
// The watch is opened again later.
func TestWatchFails(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	broken := make(chan bool, 1)
	broken <- true
	i, _ := n.runInstaller(func(c *Config) {
		c.Poll = 20 * time.Millisecond
		c.NewWatcher = func() (*fsnotify.Watcher, error) {
			b := <-broken
			broken <- b
			if b {
				return nil, unix.EMFILE
			}
			return fsnotify.NewWatcher()
		}
	})
	n.awaitTypes("flannel,portmap,portolan")
	n.writeConf("10-flannel.conflist", flannel)
	wait.Until(t, "the repair by polling", func() bool { return n.readMetric(i, "reinsertions_total") == 1 })
	if got := n.readMetric(i, "watch_errors_total"); got != 1 {
		t.Errorf("%d errors of the watch, want 1", got)
	}
	// The state follows the metric.
	wait.Until(t, "the state", func() bool { s := i.State(); return s.Chained && s.Watch == unix.EMFILE.Error() })
	<-broken
	broken <- false
	n.advance(rewatchDelay)
	wait.Until(t, "the watch", func() bool { return i.State().Watch == "" })
}

// A removed directory is recreated and watched again.
func TestDirIsRecreated(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	i, _ := n.runInstaller(nil)
	n.awaitTypes("flannel,portmap,portolan")
	if err := os.Rename(n.conf, n.conf+".aside"); err != nil {
		t.Fatal(err)
	}
	wait.Until(t, "the directory", func() bool { return n.readConf(markerName) != "" })
	n.writeConf("10-flannel.conflist", flannel)
	n.awaitTypes("flannel,portmap,portolan")
	n.writeConf("10-flannel.conflist", flannel)
	n.awaitTypes("flannel,portmap,portolan")
	wait.Until(t, "the state", func() bool { return i.State().Chained })
}

// An empty file that the runtime would load first is neither edited nor hidden. The state
// names it, and the plugin counts as not chained.
func TestBrokenForeignFile(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("00-bad.conf", "")
	n.writeConf("10-ok.conflist", flannel)
	i := n.newInstaller(nil)
	s := i.Install(t.Context())
	if s.Chained || n.readMetric(i, "chained") != 0 || !strings.Contains(s.Problem, filepath.Join(n.conf, "00-bad.conf")+": it is empty") {
		t.Errorf("state %+v", s)
	}
	if !strings.Contains(n.logs.String(), "00-bad.conf") {
		t.Error("the log does not name the file")
	}
	if n.readConf("00-bad.conf") != "" || !slices.Equal(n.confNames(), []string{"00-bad.conf", "10-ok.conflist"}) {
		t.Errorf("files %v", n.confNames())
	}
	n.removeConf("00-bad.conf")
	if s := i.Install(t.Context()); !s.Chained || s.Problem != "" || n.pluginTypes() != "flannel,portmap,portolan" {
		t.Errorf("state %+v, chain %s", s, n.pluginTypes())
	}
}

// A file to which our entry cannot be chained is not changed, and the state has the reason.
func TestUnusableFiles(t *testing.T) {
	t.Parallel()
	tests := []struct{ name, file, text, want string }{
		{"half written", "10-x.conflist", flannel[:100], "unexpected end of JSON input"},
		{"no name", "10-x.conf", `{"cniVersion":"1.0.0","type":"bridge"}`, "no name"},
		{"no type", "10-x.conf", `{"cniVersion":"1.0.0","name":"n","plugins":[{"type":"bridge"}]}`, "missing 'type'"},
		{"too old a version", "10-x.conflist", `{"cniVersion":"0.2.0","name":"n","plugins":[{"type":"a"}]}`, `cniVersion "0.2.0"`},
		{"no version", "10-x.conflist", `{"name":"n","plugins":[{"type":"a"}]}`, `cniVersion ""`},
		{"a version to come", "10-x.conf", `{"cniVersion":"9.9.9","name":"n","type":"a"}`, `cniVersion "9.9.9"`},
		{"only us", "10-x.conflist", `{"cniVersion":"1.0.0","name":"n","plugins":[` + entryText + `]}`, "no plugin other than portolan"},
		{"only us in a single file", "10-x.conf", `{"cniVersion":"1.0.0","name":"n","type":"portolan"}`, "no plugin other than portolan"},
		{"no inline plugins", "10-x.conflist", `{"cniVersion":"1.1.0","name":"n"}`, "no inline plugins"},
		{"nothing but the loopback", "99-loopback.conf", `{"cniVersion":"1.0.0","name":"lo","type":"loopback"}`, "install the primary CNI plugin"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			n := newTestNode(t)
			n.writeConf(tt.file, tt.text)
			s := n.newInstaller(nil).Install(t.Context())
			if s.Chained || !strings.Contains(s.Problem, tt.want) {
				t.Errorf("state %+v, want a problem with %q", s, tt.want)
			}
			if n.readConf(tt.file) != tt.text || len(n.confNames()) != 1 {
				t.Errorf("files %v, the foreign one %s", n.confNames(), n.readConf(tt.file))
			}
		})
	}
	n := newTestNode(t)
	n.writeConf("10-x.conflist", `{"cniVersions":["0.4.0","1.1.0"],"name":"n","plugins":[{"type":"bridge"}]}`)
	if s := n.newInstaller(nil).Install(t.Context()); !s.Chained {
		t.Errorf("a list with cniVersions only: %+v", s)
	}
}

// If the plugin's binary is missing, no entry is written, but an existing entry stays: pods
// must wait rather than start unmeshed.
func TestNoBinaryNoEntry(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	n.writeConf("../portolan.source", "")
	i := n.newInstaller(nil)
	if s := i.Install(t.Context()); s.Chained || !strings.Contains(s.Problem, "portolan.source is not an executable file") || n.readConf("10-flannel.conflist") != flannel {
		t.Errorf("state %+v, file %s", s, n.readConf("10-flannel.conflist"))
	}
	n.writeConf("../portolan.source", "x")
	i.Install(t.Context())
	chained := n.readConf("10-flannel.conflist")
	n.writeConf("../portolan.source", "")
	if s := i.Install(t.Context()); !s.Chained || s.Problem == "" || n.readConf("10-flannel.conflist") != chained || n.readMetric(i, "install_errors_total") != 2 {
		t.Errorf("state %+v, file %s", s, n.readConf("10-flannel.conflist"))
	}
}

// The next installation, even a one-time installation, removes a killed installer's temporary files from both
// directories.
func TestUnfinishedFiles(t *testing.T) {
	t.Parallel()
	for name, edit := range map[string]func(*Config){"kept installed": nil, "by hand": func(c *Config) { c.Instance = "" }} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.writeConf("10-flannel.conflist", flannel)
			if err := os.MkdirAll(n.cfg.BinDir, 0o750); err != nil {
				t.Fatal(err)
			}
			for _, dir := range []string{n.conf, n.cfg.BinDir} {
				writeFile(t, dir, ".portolan-123.tmp", "left")
			}
			n.newInstaller(edit).Install(t.Context())
			for _, dir := range []string{n.conf, n.cfg.BinDir} {
				if left, err := filepath.Glob(filepath.Join(dir, ".portolan-*.tmp")); err != nil || len(left) != 0 {
					t.Errorf("left %v, %v", left, err)
				}
			}
		})
	}
}

// The binary is installed before the first entry.
func TestOrder(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	w, err := fsnotify.NewWatcher()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := errors.Join(os.MkdirAll(n.cfg.BinDir, 0o750), w.Add(n.cfg.BinDir), w.Add(n.conf)); err != nil {
		t.Fatal(err)
	}
	n.newInstaller(nil).Install(t.Context())
	var created []string
	for len(created) < 2 {
		if e := nextEvent(t, w); e.Has(fsnotify.Create) && (filepath.Base(e.Name) == "portolan" || isConf(e.Name)) {
			created = append(created, filepath.Base(e.Name))
		}
	}
	if !slices.Equal(created, []string{"portolan", "02-own.conflist"}) {
		t.Errorf("order %v", created)
	}
}

func nextEvent(t *testing.T, w *fsnotify.Watcher) fsnotify.Event {
	t.Helper()
	select {
	case e := <-w.Events:
		return e
	case <-time.After(waitTimeout):
		t.Fatal("no event came")
		return fsnotify.Event{}
	}
}

// containerd reloads on all events other than Create and Chmod. We write by a rename within the directory.
// Its first event triggers the reload when the rename is already complete, so containerd loads our entry.
func TestContainerdReloads(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	w, err := fsnotify.NewWatcher()
	if err != nil {
		t.Fatal(err)
	}
	defer w.Close()
	if err := w.Add(n.conf); err != nil {
		t.Fatal(err)
	}
	n.newInstaller(nil).Install(t.Context())
	final := filepath.Join(n.conf, "02-own.conflist")
	loaded := ""
	var before fsnotify.Event
	for {
		e := nextEvent(t, w)
		if !e.Has(fsnotify.Create) && !e.Has(fsnotify.Chmod) {
			loaded = n.pluginTypes()
		}
		if e.Name == final {
			if !e.Has(fsnotify.Create) || !before.Has(fsnotify.Rename) || filepath.Dir(before.Name) != n.conf || isConf(before.Name) {
				t.Errorf("%v after %v, want Create after Rename of a temporary file", e, before)
			}
			break
		}
		before = e
	}
	if loaded != "flannel,portmap,portolan" {
		t.Errorf("containerd would use %s", loaded)
	}
	select {
	case e := <-w.Events:
		if e.Name == final {
			t.Errorf("%v after the install", e)
		}
	default:
	}
}

// removal is a fake Removal that returns its fields.
type removal struct {
	removed bool
	err     error
}

// Removed implements Removal.
func (r removal) Removed(context.Context) (bool, error) { return r.removed, r.err }

// On exit the plugin stays installed unless the removal is certain.
func TestEnd(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name    string
		removal Removal
		cleaned bool
	}{
		{"no Removal", nil, false},
		{"not removed", removal{}, false},
		{"not known", removal{err: context.DeadlineExceeded}, false},
		{"true with an error", removal{removed: true, err: context.DeadlineExceeded}, false},
		{"removed", removal{removed: true}, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			n := newTestNode(t)
			n.writeConf("10-flannel.conflist", flannel)
			i, stop := n.runInstaller(func(c *Config) { c.Removal = tt.removal })
			n.awaitTypes("flannel,portmap,portolan")
			wait.Until(t, "the gauge", func() bool { return n.readMetric(i, "chained") == 1 })
			stop()
			if got := n.pluginTypes() == "flannel,portmap"; got != tt.cleaned {
				t.Errorf("chain %s at the end", n.pluginTypes())
			}
			if got := n.readMetric(i, "chained") == 0; got != tt.cleaned {
				t.Errorf("by the gauge the chain is clean: %v", got)
			}
			if got := i.State().Removed; got != tt.cleaned {
				t.Errorf("the state has removed %v", got)
			}
			if _, err := os.Stat(filepath.Join(n.cfg.BinDir, "portolan")); err != nil {
				t.Errorf("the binary must stay for DEL: %v", err)
			}
		})
	}
}

// A dangling link makes the runtime fail, so it is not treated as a file that was just removed. Its target
// may be created at any time, without an event in the directory.
func TestLinkToNothing(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	target := filepath.Join(t.TempDir(), "real.conflist")
	if err := os.Symlink(target, filepath.Join(n.conf, "05-gone.conflist")); err != nil {
		t.Fatal(err)
	}
	n.writeConf("10-flannel.conflist", flannel)
	i := n.newInstaller(nil)
	s := i.Install(t.Context())
	if _, err := loadConfList(n.conf); err == nil || s.Chained || !strings.Contains(s.Problem, "05-gone.conflist: it is a symbolic link with a missing target") {
		t.Errorf("the runtime returns %v, state %+v", err, s)
	}
	writeFile(t, filepath.Dir(target), filepath.Base(target), flannel)
	if s := i.Install(t.Context()); !s.Chained || s.Problem != "" || n.pluginTypes() != "flannel,portmap,portolan" {
		t.Errorf("state %+v, chain %s", s, n.pluginTypes())
	}
}

// If the installer cannot write, the state has the error, and still reports what the
// runtime loads: a node whose chain is correct stays Ready.
func TestNothingCanBeWritten(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	n.newInstaller(nil).Install(t.Context())
	n.removeConf(markerName)
	if err := os.Mkdir(filepath.Join(n.conf, markerName), 0o750); err != nil { // without the marker nothing can be written
		t.Fatal(err)
	}
	i := n.newInstaller(nil)
	file := filepath.Join(n.conf, "10-flannel.conflist")
	if s := i.Install(t.Context()); !s.Chained || s.File != file || !strings.Contains(s.Problem, markerName) || n.readMetric(i, "chained") != 1 {
		t.Errorf("state %+v", s)
	}
	n.writeConf("10-flannel.conflist", flannel)
	if s := i.Install(t.Context()); s.Chained || s.File != file || !strings.Contains(s.Problem, markerName) {
		t.Errorf("state without the entry %+v", s)
	}
}
