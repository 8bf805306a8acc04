package podnames

import (
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/stats"
	"github.com/portolan-mesh/portolan/registrar/internal/mesh/registry"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

const (
	// address belongs in the file 06.
	address  = "10.1.2.4"
	identity = "spiffe://td/ns/shop/sa/fs"
)

func newUpsert(uid, service, name string, since int64) registry.Event {
	return registry.Event{Kind: registry.Upsert, UID: uid, Endpoint: model.Endpoint{
		UID: uid, Since: time.Unix(since, 0), Service: model.ServiceKey{Namespace: "shop", Name: service}, Metadata: map[string]string{model.NameKey: name},
		Identity: model.Identity{TrustDomain: "td", Namespace: "shop", Account: "fs"}, Addresses: []netip.Addr{netip.MustParseAddr(address)},
	}}
}

// readName returns the name that Envoy's statistics get from the files for a caller at address.
func readName(t *testing.T, x *Index, dir, id string) string {
	t.Helper()
	if err := x.writeFiles(dir); err != nil {
		t.Fatal(err)
	}
	content, _ := os.ReadFile(filepath.Join(dir, "06")) // a file without entries is absent
	line, _, _ := strings.Cut(string(content), "\n")
	call, ok := stats.ParseCall("destination|"+id+strings.TrimPrefix(line, address+" ")+"|http://shop/db:80", "td")
	if !ok || !strings.HasSuffix(id, "/sa/"+call.SourceService) {
		t.Fatalf("%q gives %+v", line, call)
	}
	return call.SourceName
}

func TestIndex(t *testing.T) {
	t.Parallel()
	x, dir := NewIndex(), filepath.Join(t.TempDir(), "names")
	x.Apply(registry.Event{Kind: registry.Complete})
	for _, step := range []struct {
		what  string
		event registry.Event
		want  string
	}{
		{"a pod that is named after its ServiceAccount", newUpsert("a", "fs", "", 1), ""},
		{"a name that could forge a line", newUpsert("a", "fs", "x\n10.1.2.4 y", 1), ""},
		{"another main name", newUpsert("a", "store", "", 1), "store"},
		{"a component that gets the address", newUpsert("b", "fs", "fs_master", 2), "fs_master"},
		{"an update of the stale record", newUpsert("a", "former", "", 1), "fs_master"},
		{"its deletion", registry.Event{Kind: registry.Delete, UID: "a"}, "fs_master"},
		{"the last deletion", registry.Event{Kind: registry.Delete, UID: "b"}, ""},
	} {
		x.Apply(step.event)
		for id, want := range map[string]string{identity: step.want, "spiffe://td/ns/shop/sa/other": ""} {
			if found, read := x.Find(netip.MustParseAddr(address), id), readName(t, x, dir, id); found != want || read != want {
				t.Errorf("after %s, %s is found as %q and counted as %q, want %q", step.what, id, found, read, want)
			}
		}
	}
}

// A registrar that starts leaves the files alone until it knows all records, and then removes the pods that are gone.
func TestRestart(t *testing.T) {
	t.Parallel()
	previous, next, dir := NewIndex(), NewIndex(), t.TempDir()
	previous.Apply(newUpsert("a", "store", "", 1))
	previous.Apply(registry.Event{Kind: registry.Complete})
	for _, x := range []*Index{previous, next} {
		if got := readName(t, x, dir, identity); got != "store" {
			t.Errorf("got %q", got)
		}
	}
	next.Apply(registry.Event{Kind: registry.Complete})
	if got := readName(t, next, dir, identity); got != "" {
		t.Errorf("a deleted pod is still named %s", got)
	}
}
