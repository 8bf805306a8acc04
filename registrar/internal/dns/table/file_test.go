package table_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/sys/unix"
	"google.golang.org/protobuf/testing/protocmp"

	dnsv1 "github.com/portolan-mesh/portolan/api/dns/v1"
	"github.com/portolan-mesh/portolan/registrar/internal/dns/table"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/disktest"
)

func someTable(tb testing.TB) *dnsv1.Table {
	tb.Helper()
	last := table.New()
	p := testPod(1)
	p.IPv6, p.IPv6Only, p.Upstreams, p.Searches = true, true, testSettings().Upstreams, []string{"a.test", "lan"}
	p.OwnName = table.OwnName{Name: "db-0.db.shop.aether.internal", Addresses: testVIP(3)}
	_, err := last.Apply(table.Change{
		Full: true, Settings: testSettings(),
		SetNames: map[string]table.VIP{"a.aether.internal": testVIP(1), "b.aether.internal": {V6: testVIP(2).V6}},
		SetPods:  map[model.AttachmentKey]table.Pod{testKey(1): p, testKey(2): testPod(2)},
	})
	if err != nil {
		tb.Fatal(err)
	}
	return last.Message()
}

// The last table survives the process: Load returns what Save has written, and applied as a
// change it gives the same table. Only this user can read the file.
func TestFileRoundTrip(t *testing.T) {
	t.Parallel()
	f := table.File{Path: filepath.Join(t.TempDir(), "dns.json")}
	if got, err := f.Load(); got != nil || err != nil {
		t.Fatalf("load without a file: %v, %v", got, err)
	}
	want := someTable(t)
	if err := f.Save(&dnsv1.Table{Settings: want.GetSettings()}); err != nil {
		t.Fatal(err)
	}
	if err := f.Save(want); err != nil {
		t.Fatal(err)
	}
	got, err := f.Load()
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(want, got, protocmp.Transform()); d != "" {
		t.Errorf("table (-want +got):\n%s", d)
	}
	c, err := table.ChangeFrom(got)
	if err != nil {
		t.Fatal(err)
	}
	tb := table.New()
	mustApply(t, tb, c)
	if d := cmp.Diff(want, tb.Message(), protocmp.Transform()); d != "" {
		t.Errorf("table made of it (-want +got):\n%s", d)
	}
	info, err := os.Stat(f.Path)
	if err != nil || info.Mode() != 0o600 {
		t.Errorf("mode %v, %v; want 0600", info.Mode(), err)
	}
	entries, err := os.ReadDir(filepath.Dir(f.Path))
	if err != nil || len(entries) != 1 {
		t.Errorf("left behind: %v, %v", entries, err)
	}
}

// A file of the first release opens: its pods have IPv4 and no search domains, and keep
// their resolvers.
func TestFileOfFirstRelease(t *testing.T) {
	t.Parallel()
	f := table.File{Path: filepath.Join(t.TempDir(), "dns.json")}
	const content = `{"version":1,"table":{"settings":{"meshDomain":"aether.internal","upstreams":["127.0.0.53:53"]},` +
		`"names":[{"name":"a.aether.internal","vip4":"198.18.0.1"}],` +
		`"pods":[{"attachment":{"containerId":"c1","ifname":"eth0"},"netns":"/run/netns/c1","ipv6":true,"upstreams":["10.0.0.53:53"]}]}}`
	if err := os.WriteFile(f.Path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	m, err := f.Load()
	if err != nil {
		t.Fatal(err)
	}
	c, err := table.ChangeFrom(m)
	if err != nil {
		t.Fatal(err)
	}
	tb := table.New()
	mustApply(t, tb, c)
	want := testPod(1)
	want.IPv6, want.Upstreams = true, testSettings().Upstreams
	if got := tb.Pods(); len(got) != 1 || !got[0].Equal(want) {
		t.Errorf("pods %+v, want %+v", got, want)
	}
}

// An unusable file is neither read again nor lost: it is renamed, the error has both names
// and the reason, and the next start finds no file.
func TestFileCorrupt(t *testing.T) {
	t.Parallel()
	valid := `{"version":1,"table":{"settings":{"meshDomain":"aether.internal"}}}`
	for _, tc := range []struct{ name, content, want string }{
		{name: "empty", content: "", want: "parse: unexpected end of JSON input"},
		{name: "cut off", content: valid[:30], want: "parse: unexpected end of JSON input"},
		{name: "no JSON", content: "\x00\x01", want: "parse: invalid character"},
		{name: "zeros after a power failure", content: strings.Repeat("\x00", 4096), want: "parse: invalid character"},
		{name: "newer version", content: `{"version":2,"table":{}}`, want: "version 2, this binary reads version 1"},
		{name: "no version", content: `{"table":{}}`, want: "version 0, this binary reads version 1"},
		{name: "no table", content: `{"version":1}`, want: "parse table"},
		{name: "table of another kind", content: `{"version":1,"table":[]}`, want: "parse table"},
		{name: "no settings", content: `{"version":1,"table":{}}`, want: "check table: settings.mesh_domain"},
		{name: "bad name", content: strings.Replace(valid, `"}}}`, `"},"names":[{"name":"localhost","vip4":"198.18.0.1"}]}}`, 1), want: `check table: names[0].name: "localhost" has one label`},
		{name: "a loop", content: strings.Replace(valid, `internal"`, `internal","upstreams":["127.0.0.1:15053"]`, 1), want: "is the mesh DNS itself"},
	} {
		t.Run(tc.name, func(t *testing.T) {
			f := table.File{Path: filepath.Join(t.TempDir(), "dns.json")}
			if err := os.WriteFile(f.Path, []byte(tc.content), 0o600); err != nil {
				t.Fatal(err)
			}
			got, err := f.Load()
			var corrupt *table.CorruptError
			if got != nil || !errors.As(err, &corrupt) {
				t.Fatalf("%v, %v; want a *CorruptError", got, err)
			}
			for _, part := range []string{f.Path + " is not usable", "set aside as " + f.Path + ".corrupt", tc.want} {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("error %q does not contain %q", err, part)
				}
			}
			if aside, err := os.ReadFile(f.Path + ".corrupt"); err != nil || string(aside) != tc.content {
				t.Errorf("set aside: %q, %v", aside, err)
			}
			if got, err := f.Load(); got != nil || err != nil {
				t.Errorf("second load: %v, %v; want a clean start", got, err)
			}
		})
	}
}

// A file larger than any valid table is not read.
func TestFileTooLarge(t *testing.T) {
	t.Parallel()
	f := table.File{Path: filepath.Join(t.TempDir(), "dns.json")}
	if err := os.WriteFile(f.Path, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Truncate(f.Path, 128<<20+1); err != nil {
		t.Fatal(err)
	}
	if _, err := f.Load(); err == nil || !strings.Contains(err.Error(), "larger than 134217728 bytes") {
		t.Errorf("error %v", err)
	}
}

// Fields of a newer version are ignored: the two processes are updated at different times,
// and may be rolled back.
func TestFileUnknownFields(t *testing.T) {
	t.Parallel()
	f := table.File{Path: filepath.Join(t.TempDir(), "dns.json")}
	content := `{"version":1,"more":1,"table":{"settings":{"meshDomain":"aether.internal","new":[1]},"newer":{}}}`
	if err := os.WriteFile(f.Path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := f.Load(); err != nil || got.GetSettings().GetMeshDomain() != "aether.internal" {
		t.Errorf("%v, %v", got, err)
	}
}

// A disk error is not treated as a corrupt file, and a failed write does not change the old
// table.
func TestFileDiskErrors(t *testing.T) {
	t.Parallel()
	dir := disktest.Mount(t, "size=64k")
	f := table.File{Path: filepath.Join(dir, "dns.json")}
	want := someTable(t)
	if err := f.Save(want); err != nil {
		t.Fatal(err)
	}
	disktest.Remount(t, dir, unix.MS_RDONLY, "")
	if err := f.Save(&dnsv1.Table{}); err == nil || !strings.Contains(err.Error(), "write table file "+f.Path) {
		t.Errorf("error %v", err)
	}
	if got, err := f.Load(); err != nil || !cmp.Equal(want, got, protocmp.Transform()) {
		t.Errorf("after a failed write: %v, %v", got, err)
	}
	other := table.File{Path: dir}
	var corrupt *table.CorruptError
	if _, err := other.Load(); err == nil || errors.As(err, &corrupt) {
		t.Errorf("a directory instead of a file: error %v", err)
	}
}

// Load removes temporary files left by a crash during Save.
func TestFileUnfinished(t *testing.T) {
	t.Parallel()
	f := table.File{Path: filepath.Join(t.TempDir(), "dns.json")}
	want := someTable(t)
	if err := f.Save(want); err != nil {
		t.Fatal(err)
	}
	for _, suffix := range []string{".tmp", ".tmp123"} {
		if err := os.WriteFile(f.Path+suffix, []byte(`{"ver`), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	if got, err := f.Load(); err != nil || !cmp.Equal(want, got, protocmp.Transform()) {
		t.Errorf("%v, %v", got, err)
	}
	if left, err := os.ReadDir(filepath.Dir(f.Path)); err != nil || len(left) != 1 {
		t.Errorf("left: %v, %v", left, err)
	}
}

// No content of the file makes Load panic, and an accepted file holds a valid table that can be saved and
// loaded again.
func FuzzFileLoad(f *testing.F) {
	dir := f.TempDir()
	file := table.File{Path: filepath.Join(dir, "seed.json")}
	if err := file.Save(someTable(f)); err != nil {
		f.Fatal(err)
	}
	seed, err := os.ReadFile(file.Path)
	if err != nil {
		f.Fatal(err)
	}
	f.Add(seed)
	f.Add([]byte(`{"version":1,"table":{}}`))
	f.Add([]byte(`{"version":1e0,"table":null}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		file := table.File{Path: filepath.Join(t.TempDir(), "dns.json")}
		if err := os.WriteFile(file.Path, data, 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := file.Load()
		if err != nil {
			return
		}
		if err := got.Validate(); err != nil {
			t.Fatalf("loaded, but not valid: %v", err)
		}
		c, err := table.ChangeFrom(got)
		if err != nil {
			t.Fatalf("loaded, but no change: %v", err)
		}
		tb := table.New()
		if _, err := tb.Apply(c); err != nil {
			t.Fatalf("loaded, but not applied: %v", err)
		}
		if err := file.Save(tb.Message()); err != nil {
			t.Fatal(err)
		}
		if again, err := file.Load(); err != nil || len(again.GetNames()) != len(got.GetNames()) {
			t.Fatalf("not loaded again: %v", err)
		}
	})
}
