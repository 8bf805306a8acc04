package installer

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"
)

// countRewrites returns for how many seconds a primary rewrites its file: ten minutes, or
// one with -short.
func countRewrites() int {
	if testing.Short() {
		return 60
	}
	return 600
}

// A primary rewrites its file every second for ten minutes, in each way that primaries use.
// Our entry is never missing, and we write only what has changed.
func TestPrimaryRewritesEverySecond(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		// write is the primary's write in second k.
		write func(n *testNode, k int)
		most  int
	}{
		{"in place", func(n *testNode, _ int) { n.writeConf("10-flannel.conflist", flannel) }, 1},
		{"by a rename", func(n *testNode, _ int) { n.writeConfAtomically("10-flannel.conflist", flannel) }, 1},
		{"something new each time", func(n *testNode, k int) {
			n.writeConf("10-flannel.conflist", strings.Replace(flannel, "cbr0", fmt.Sprintf("cbr%d", k), 1))
		}, countRewrites()},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			n := newTestNode(t)
			n.writeConf("10-flannel.conflist", flannel)
			i := n.newInstaller(nil)
			i.Install(t.Context())
			missing := 0
			for k := range countRewrites() {
				tt.write(n, k)
				if n.pluginTypes() != "flannel,portmap,portolan" {
					missing++
				}
				i.Install(t.Context())
				if n.pluginTypes() != "flannel,portmap,portolan" {
					t.Fatalf("second %d: chain %s", k, n.pluginTypes())
				}
				n.advance(time.Second)
			}
			if missing > 0 {
				t.Errorf("the entry was gone %d times", missing)
			}
			writes := n.readMetric(i, "conf_writes_total")
			if writes > tt.most {
				t.Errorf("%d writes, want at most %d", writes, tt.most)
			}
			t.Logf("%d writes of the primary: %d of ours, %d re-insertions", countRewrites(), writes, n.readMetric(i, "reinsertions_total"))
		})
	}
}

// The primary's file is never changed, and its changes reach the owned list, which gets its mode.
func TestOwnedListFollowsSource(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	i := n.newInstaller(nil)
	for _, text := range []string{flannel, strings.Replace(flannel, "cbr0", "cbr1", 1), cilium} {
		n.writeConf("10-x.conflist", text)
		i.Install(t.Context())
		want, err := libcni.NetworkConfFromBytes([]byte(text))
		got, loadErr := loadConfList(n.conf)
		if err != nil || loadErr != nil || got.Name != want.Name || len(got.Plugins) != len(want.Plugins)+1 || n.readConf("10-x.conflist") != text {
			t.Errorf("the runtime loads %s (%v, %v) for %s", n.readConf("02-own.conflist"), err, loadErr, n.readConf("10-x.conflist"))
		}
	}
	if info, err := os.Stat(filepath.Join(n.conf, "02-own.conflist")); err != nil || info.Mode() != 0o600 {
		t.Errorf("the copy of a private file: %v, %v", info, err)
	}
}

// addPlugin returns a list with one more plugin, as another program's installer writes it.
func addPlugin(t *testing.T, text, plugin string) string {
	t.Helper()
	l, err := parseList([]byte(text))
	if err != nil {
		t.Fatal(err)
	}
	end := l.plugins[len(l.plugins)-1].end
	return text[:end] + `,{"type":"` + plugin + `"}` + text[end:]
}

// The installer does not write against another program that builds on the first file too.
func TestOtherInstallers(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		// from is the file that the program reads, and to the file that it writes.
		from, to, plugin string
		files            []string
	}{
		"it edits the owned list":  {"02-own.conflist", "02-own.conflist", "istio-cni", []string{"02-own.conflist", "10-flannel.conflist"}},
		"it has edited the source": {"10-flannel.conflist", "10-flannel.conflist", "istio-cni", []string{"10-flannel.conflist"}},
		"it copies the owned list": {"02-own.conflist", "05-cilium.conflist", ciliumType, []string{"05-cilium.conflist", "10-flannel.conflist"}},
		"it has copied the source": {"10-flannel.conflist", "05-cilium.conflist", ciliumType, []string{"05-cilium.conflist", "10-flannel.conflist"}},
	} {
		t.Run(name, func(t *testing.T) {
			n := newTestNode(t)
			n.writeConf("10-flannel.conflist", flannel)
			i := n.newInstaller(nil)
			i.Install(t.Context())
			n.writeConf(tt.to, addPlugin(t, n.readConf(tt.from), tt.plugin))
			for range 3 {
				s := i.Install(t.Context())
				if chain := n.pluginTypes(); !s.Chained || !strings.Contains(chain, tt.plugin) || !slices.Equal(n.confNames(), tt.files) {
					t.Fatalf("chain %s, files %v, state %+v", chain, n.confNames(), s)
				}
			}
			if writes := n.readMetric(i, "conf_writes_total"); writes > 2 {
				t.Errorf("%d writes", writes)
			}
			if _, err := Uninstall(t.Context(), n.conf); err != nil || !strings.HasPrefix(n.pluginTypes(), "flannel,portmap") || strings.Contains(n.pluginTypes(), PluginType) {
				t.Errorf("after the uninstallation: chain %s, %v", n.pluginTypes(), err)
			}
		})
	}
}

// The owned list stays while a primary removes its file and creates it again.
func TestPrimaryRemovesItsFile(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	i := n.newInstaller(nil)
	i.Install(t.Context())
	for k := range countRewrites() {
		n.removeConf("10-flannel.conflist")
		i.Install(t.Context())
		if n.pluginTypes() != "flannel,portmap,portolan" {
			t.Fatalf("second %d: chain %s while the primary is without its file", k, n.pluginTypes())
		}
		n.writeConf("10-flannel.conflist", flannel)
		i.Install(t.Context())
		if n.pluginTypes() != "flannel,portmap,portolan" {
			t.Fatalf("second %d: chain %s", k, n.pluginTypes())
		}
		n.advance(time.Second)
	}
	if writes := n.readMetric(i, "conf_writes_total"); writes > 1 {
		t.Errorf("%d writes", writes)
	}
}

// A primary plugin allows no file other than its own, and rewrites that file every second. The entry goes
// back into that file with growing delays, and the state names the setting to change.
func TestExclusivePrimary(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("05-cilium.conflist", cilium)
	var reports []string
	i := n.newInstaller(func(c *Config) { c.Report = func(problem string) { reports = append(reports, problem) } })
	i.Install(t.Context())
	var s State
	for range 600 {
		for _, name := range n.confNames() {
			if name != "05-cilium.conflist" {
				n.renameConf(name, name+".cilium_bak")
			}
		}
		n.writeConf("05-cilium.conflist", cilium)
		s = i.Install(t.Context())
		n.advance(time.Second)
	}
	if writes := n.readMetric(i, "conf_writes_total"); writes > 30 {
		t.Errorf("%d writes", writes)
	} else {
		t.Logf("600 writes of the primary: %d of ours", writes)
	}
	const hint = "02-own.conflist.cilium_bak: install Cilium with cni.exclusive=false"
	if s.Chained || !strings.Contains(s.Problem, "05-cilium.conflist keeps being changed by another process") || !strings.Contains(s.Problem, hint) {
		t.Errorf("state %+v", s)
	}
	if !slices.ContainsFunc(reports, func(r string) bool { return strings.Contains(r, hint) }) {
		t.Errorf("reports %q", reports)
	}
	if got := n.confNames(); !slices.Equal(got, []string{"05-cilium.conflist"}) {
		t.Errorf("files %v", got)
	}
	// Once the primary plugin stops rewriting, the next repair stays in place.
	n.advance(maxDelay)
	if s := i.Install(t.Context()); !s.Chained || s.Problem != "" {
		t.Errorf("state %+v", s)
	}
}

// Cilium renames the primary's file, with our entry in it, when it takes over. As long as
// Cilium undoes our repairs the problem names the setting. Uninstalling removes the entry from
// the renamed file as well, since Cilium restores that file when it is uninstalled.
func TestSetAside(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	n.writeConf("99-other.conflist.cilium_bak", flannel)
	i := n.newInstaller(nil)
	i.Install(t.Context())
	n.renameConf("10-flannel.conflist", "10-flannel.conflist.cilium_bak")
	n.writeConf("05-cilium.conflist", cilium)
	if s := i.Install(t.Context()); !s.Chained || s.Problem != "" {
		t.Fatalf("Cilium that leaves the entry alone: %+v", s)
	}
	for range immediateRepairs + maxLost {
		n.writeConf("05-cilium.conflist", cilium)
		if n.readConf("02-own.conflist") != "" {
			n.removeConf("02-own.conflist")
		}
		i.Install(t.Context())
	}
	if s := i.State(); s.Chained || !strings.Contains(s.Problem, "10-flannel.conflist.cilium_bak: install Cilium with cni.exclusive=false") {
		t.Errorf("state %+v", s)
	}
	if _, err := Uninstall(t.Context(), n.conf); err != nil {
		t.Fatal(err)
	}
	if got := n.readConf("10-flannel.conflist.cilium_bak"); got != flannel {
		t.Errorf("left aside: %s", got)
	}
}

// An owned list that is removed now and then is written again. One that is removed twice within a minute is given up for good.
func TestCalm(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	i := n.newInstaller(nil)
	i.Install(t.Context())
	for k, tt := range []struct {
		pause time.Duration
		files int
	}{{time.Hour, 2}, {time.Hour, 2}, {0, 2}, {time.Hour, 1}, {time.Hour, 1}} {
		if n.readConf("02-own.conflist") != "" {
			n.removeConf("02-own.conflist")
		}
		if s := i.Install(t.Context()); !s.Chained || len(n.confNames()) != tt.files {
			t.Fatalf("removal %d: files %v, state %+v", k, n.confNames(), s)
		}
		n.advance(tt.pause)
	}
}

// An owned list is removed once its source is permanently gone, so that the runtime does not call a primary
// that was uninstalled. It stays while the source is only broken.
func TestSourceIsGone(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	n.writeConf("10-x.conf", calico)
	i := n.newInstaller(nil)
	i.Install(t.Context())
	n.writeConf("10-x.conf", calico[:20])
	i.Install(t.Context())
	n.advance(orphanGrace)
	if s := i.Install(t.Context()); !s.Chained || n.pluginTypes() != "calico,portolan" {
		t.Fatalf("source broken: state %+v, chain %s", s, n.pluginTypes())
	}
	n.removeConf("10-x.conf")
	i.Install(t.Context())
	n.advance(orphanGrace - time.Second)
	if s := i.Install(t.Context()); !s.Chained {
		t.Fatalf("source just gone: %+v", s)
	}
	n.advance(time.Second)
	if s := i.Install(t.Context()); s.Chained || len(n.confNames()) != 0 || !strings.Contains(s.Problem, "install the primary CNI plugin") {
		t.Errorf("source gone: state %+v, files %v", s, n.confNames())
	}
}

// A primary that had its file open when we replaced it writes into the old, unlinked file.
// The installer applies such a late write to the new file.
func TestLateWriter(t *testing.T) {
	t.Parallel()
	n := newInPlaceNode(t)
	n.writeConf("10-flannel.conflist", flannel)
	f, err := os.OpenFile(filepath.Join(n.conf, "10-flannel.conflist"), os.O_WRONLY, 0)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	i := n.newInstaller(nil)
	i.Install(t.Context())
	late := strings.Replace(flannel, "cbr0", "cbr1", 1)
	for _, part := range []string{late[:30], late[30:]} {
		if part == late[:30] {
			if err := f.Truncate(0); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := f.WriteString(part); err != nil {
			t.Fatal(err)
		}
		i.Install(t.Context())
		if n.pluginTypes() != "flannel,portmap,portolan" {
			t.Fatalf("chain %s", n.pluginTypes())
		}
	}
	if got, err := removeEntry([]byte(n.readConf("10-flannel.conflist"))); err != nil || string(got) != late {
		t.Errorf("the late write is lost: %s, %v", got, err)
	}
	if i.replaced != nil {
		i.replaced.close()
	}
}

// A file that changes between reading and replacing keeps the change.
func TestChangedMeanwhile(t *testing.T) {
	t.Parallel()
	n := newTestNode(t)
	path := filepath.Join(n.conf, "10-flannel.conflist")
	n.writeConf("10-flannel.conflist", flannel)
	for _, old := range [][]byte{[]byte("something older"), nil} {
		if err := replaceConf(path, path, old, []byte("ours")); err == nil || n.readConf("10-flannel.conflist") != flannel {
			t.Errorf("%v, file %s", err, n.readConf("10-flannel.conflist"))
		}
	}
	if err := replaceConf(filepath.Join(n.conf, "gone.conflist"), path, []byte("x"), []byte("ours")); err == nil {
		t.Error("a removed file was created again")
	}
	left, err := filepath.Glob(filepath.Join(n.conf, ".portolan-*.tmp"))
	if err != nil || len(left) != 0 {
		t.Errorf("left %v, %v", left, err)
	}
}
