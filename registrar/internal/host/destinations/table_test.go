package destinations

import (
	"errors"
	"io/fs"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/cilium/ebpf"
	"golang.org/x/sys/unix"

	"github.com/portolan-mesh/portolan/plugins/capture"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/sandbox"
)

// The programs are tested with packets in package podnet.
func TestMain(m *testing.M) { os.Exit(sandbox.Run(m.Run)) }

type entries = map[netip.AddrPort]model.Destination

var (
	web = netip.MustParseAddrPort("10.96.0.1:80")
	db  = netip.MustParseAddrPort("[fd00::1]:5432")
	pod = netip.MustParseAddrPort("10.1.0.1:0")
)

func newTable(t *testing.T) *Table {
	t.Helper()
	table := New(filepath.Join(t.TempDir(), "bpf"))
	t.Cleanup(func() {
		table.Close()
		must(t, Remove(table.dir))
	})
	return table
}

// restart closes a table and returns a new one for the same directory.
func restart(t *testing.T, old *Table) *Table {
	t.Helper()
	old.Close()
	table := New(old.dir)
	t.Cleanup(table.Close)
	return table
}

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

func expectEntries(t *testing.T, table *Table, want entries) {
	t.Helper()
	if got, err := table.Read(); err != nil || !maps.Equal(got, want) {
		t.Errorf("entries = %v, %v, want %v", got, err, want)
	}
}

func expectError(t *testing.T, err error, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if err == nil || !strings.Contains(err.Error(), part) {
			t.Errorf("error = %v, want one with %q", err, part)
		}
	}
}

// Update changes only the given entries, and Replace deletes the others.
func TestUpdateAndReplace(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	must(t, table.Update(entries{web: model.ToServiceHTTP, db: model.Refused, pod: model.NotCaptured}))
	must(t, table.Update(entries{db: model.ToServiceTCP}))
	expectEntries(t, table, entries{web: model.ToServiceHTTP, db: model.ToServiceTCP})
	must(t, table.Replace(entries{db: model.Refused, pod: model.ToPod}))
	expectEntries(t, table, entries{db: model.Refused, pod: model.ToPod})
	must(t, table.Replace(entries{db: model.NotCaptured, netip.MustParseAddrPort("[::ffff:10.1.0.1]:0"): model.ToPod}))
	expectEntries(t, table, entries{pod: model.ToPod})
	expectError(t, table.Update(entries{{}: model.ToPod}), "the address is missing")
}

// A frozen map rejects every write, so only the entries that differ can cause an error.
func TestReplaceWritesOnlyTheDifference(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	want := entries{web: model.ToServiceHTTP, db: model.Refused, pod: model.ToPod}
	must(t, table.Replace(want))
	must(t, table.entries.Freeze())
	must(t, table.Replace(want))
	want[db] = model.ToServiceTCP
	expectError(t, table.Replace(want), "add "+db.String())
	delete(want, db)
	expectError(t, table.Replace(want), "delete "+db.String())
}

// A full map reports its size and the fix. Deletions still happen, so that a retry succeeds.
func TestFull(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	table.capacity = 2
	must(t, table.Replace(entries{web: model.ToServiceHTTP, db: model.Refused}))
	want := entries{web: model.ToServiceTCP, pod: model.ToPod}
	expectError(t, table.Replace(want), pod.String(), "full with 2", "fewer namespaces")
	must(t, table.Replace(want))
	expectEntries(t, table, want)
}

// Entries and program paths survive a restart. Pins that disappear are restored while the map is open; otherwise the
// next table has a new map and new paths.
func TestPins(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	if _, err := os.Stat(table.dir); !errors.Is(err, fs.ErrNotExist) || table.Programs() != "" {
		t.Errorf("an unused table has programs %q or a directory: %v", table.Programs(), err)
	}
	want := entries{web: model.ToServiceHTTP}
	must(t, table.Update(want))
	programs := table.Programs()
	for name, damage := range map[string]func() error{
		"nothing":       func() error { return nil },
		"the mount":     func() error { return unix.Unmount(table.dir, 0) },
		"the map's pin": func() error { return os.Remove(filepath.Join(table.dir, table.pin)) },
		"the counts":    func() error { return os.Remove(filepath.Join(table.dir, table.pin+refusalsSuffix)) },
		"a program":     func() error { return os.Remove(programs + capture.ProgramPod) },
	} {
		must(t, damage())
		must(t, table.Open())
		must(t, capture.ProbeServices(programs))
		table = restart(t, table)
		expectEntries(t, table, want)
		if table.Programs() != programs {
			t.Errorf("after losing %s, the programs are at %q, want %q", name, table.Programs(), programs)
		}
	}
	must(t, unix.Unmount(table.dir, 0))
	table = restart(t, table)
	expectEntries(t, table, nil)
	if table.Programs() == programs {
		t.Errorf("the programs of a new map are at the old path %q", programs)
	}
}

// Remove leaves no pin, even in a copy of the mount, and a closed table does not create them again.
func TestRemove(t *testing.T) {
	t.Parallel()
	table, other := newTable(t), t.TempDir()
	must(t, table.Open())
	must(t, unix.Mount(table.dir, other, "", unix.MS_BIND, ""))
	defer func() { must(t, unix.Unmount(other, unix.MNT_DETACH)) }()
	table.Close()
	must(t, Remove(table.dir))
	expectError(t, table.Update(entries{pod: model.ToPod}), "is closed")
	if _, err := os.Stat(table.dir); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("the directory is left: %v", err)
	}
	if left, _ := filepath.Glob(filepath.Join(other, pinPrefix+"*")); len(left) > 0 {
		t.Errorf("pins are left: %v", left)
	}
}

// Remove keeps what the registrar did not create.
func TestRemoveKeepsForeignFiles(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	file := filepath.Join(dir, "file")
	must(t, os.WriteFile(file, nil, 0o600))
	must(t, errors.Join(Remove(file), Remove(dir)))
	if !exists(file) {
		t.Errorf("%s was removed", file)
	}
}

// A map of another layout is reported with the fix. The failure is remembered until retryInterval has passed.
func TestOpenFailure(t *testing.T) {
	t.Parallel()
	table := newTable(t)
	must(t, mountBPF(table.dir))
	foreign, err := ebpf.NewMap(&ebpf.MapSpec{Type: ebpf.Hash, KeySize: 4, ValueSize: 4, MaxEntries: 1})
	must(t, err)
	defer foreign.Close()
	path := filepath.Join(table.dir, table.pin)
	must(t, foreign.Pin(path))
	expectError(t, table.Open(), path, "delete that file")
	must(t, os.Remove(path))
	table.failedAt = table.failedAt.AddDate(1, 0, 0)
	expectError(t, table.Open(), path)
	table.failedAt = table.failedAt.AddDate(-2, 0, 0)
	must(t, table.Open())
}

// Concurrent first uses share one map.
func TestConcurrentUse(t *testing.T) {
	t.Parallel()
	table, want := newTable(t), entries{}
	var users sync.WaitGroup
	for port := range uint16(8) {
		at := netip.AddrPortFrom(web.Addr(), port+1)
		want[at] = model.ToServiceTCP
		users.Go(func() {
			if err := errors.Join(table.Open(), table.Update(entries{at: model.ToServiceTCP})); err != nil || table.Programs() == "" {
				t.Errorf("programs %q: %v", table.Programs(), err)
			}
		})
	}
	users.Wait()
	expectEntries(t, table, want)
}

// The two maps share a directory but no entries, even if they are opened concurrently. Remove deletes both.
func TestPortMapIsSeparate(t *testing.T) {
	t.Parallel()
	services := newTable(t)
	ports, netnsDir := NewPorts(services.dir), filepath.Join(filepath.Dir(services.dir), "netns")
	defer ports.Close()
	var opening sync.WaitGroup
	for _, table := range []*Table{services, ports} {
		opening.Go(func() {
			if err := table.Update(entries{db: model.Refused}); err != nil {
				t.Error(err)
			}
		})
	}
	opening.Wait()
	if !capture.IsPortMapVisible(netnsDir) || !services.hasPins(services.dir, services.Programs()) {
		t.Error("a table's pins are hidden")
	}
	must(t, services.Replace(nil))
	expectEntries(t, ports, entries{db: model.Refused})
	must(t, Remove(services.dir))
	if capture.IsPortMapVisible(netnsDir) {
		t.Error("the port map's pin is left")
	}
}

// This kernel has everything. The test is not parallel, because it compares the process's mounts.
func TestProbe(t *testing.T) {
	before, err := os.ReadFile("/proc/self/mountinfo")
	must(t, err)
	must(t, Probe())
	after, err := os.ReadFile("/proc/self/mountinfo")
	must(t, err)
	// Mounts can disappear, because the sandbox has copies of those whose mount points other processes delete.
	for mount := range strings.Lines(string(after)) {
		if !strings.Contains(string(before), mount) {
			t.Errorf("Probe left the mount %s", mount)
		}
	}
}

// The errors of a kernel without BPF, and of a process without privileges, name the fix.
func TestExplainError(t *testing.T) {
	t.Parallel()
	for errno, want := range map[unix.Errno]string{unix.ENOSYS: "CONFIG_BPF_SYSCALL", unix.ENODEV: "CONFIG_BPF_SYSCALL", unix.EPERM: "privileged"} {
		expectError(t, explainError("create a BPF map", errno), "create a BPF map", errno.Error(), want)
	}
}
