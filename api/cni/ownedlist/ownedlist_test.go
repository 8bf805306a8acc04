package ownedlist_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/containernetworking/cni/libcni"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
)

const (
	source = `{"cniVersion":"1.0.0","name":"net","plugins":[{"type":"bridge","mtu":1500}]}`
	entry  = `{"type":"portolan","socket":"/own.sock"}`
)

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o640); err != nil {
		t.Fatal(err)
	}
}

// writeList writes source and its owned list, and returns the origin that the plugin would get.
func writeList(t *testing.T) ownedlist.Origin {
	t.Helper()
	dir := t.TempDir()
	o := ownedlist.NewOrigin(filepath.Join(dir, "00-own.conflist"), filepath.Join(dir, "10-net.conflist"), []byte(source))
	annotated, err := o.Annotate([]byte(entry))
	if err != nil {
		t.Fatal(err)
	}
	text, err := o.Build([]byte(source), annotated)
	if err != nil {
		t.Fatal(err)
	}
	writeFile(t, o.Source, source)
	writeFile(t, o.List, string(text))
	return o
}

// A changed source reaches the list. Calls with the old configuration count as outdated, but not for longer than a runtime
// needs to load the new one.
func TestRefresh(t *testing.T) {
	t.Parallel()
	o := writeList(t)
	wantRefresh := func(o ownedlist.Origin, now time.Time, want bool) {
		t.Helper()
		if got, err := o.Refresh(now); got != want || err != nil {
			t.Fatalf("outdated: %t (%v), want %t", got, err, want)
		}
	}
	wantRefresh(o, time.Now(), false)
	changed := strings.Replace(source, "1500", "1400", 1)
	writeFile(t, o.Source, changed)
	wantRefresh(o, time.Now(), true)
	list, err := libcni.ConfListFromFile(o.List)
	info, statErr := os.Stat(o.List)
	if err != nil || statErr != nil || info.Mode() != 0o640 || len(list.Plugins) != 2 ||
		!strings.Contains(string(list.Plugins[0].Bytes), "1400") || !strings.Contains(string(list.Plugins[1].Bytes), "/own.sock") {
		t.Fatalf("the list is %s with %v (%v, %v)", list.Bytes, info, err, statErr)
	}
	wantRefresh(o, info.ModTime(), true)
	wantRefresh(o, info.ModTime().Add(time.Minute), false)
	wantRefresh(ownedlist.NewOrigin(o.List, o.Source, []byte(changed)), info.ModTime(), false)
}

// A source that no runtime could use leaves the list as it is, and an uninstalled list does not come back.
func TestRefreshKeepsList(t *testing.T) {
	t.Parallel()
	for name, text := range map[string]string{
		"empty": "", "half written": source[:30], "null": "null", "no plugins": `{"cniVersion":"1.0.0","name":"net"}`,
		"unknown version": strings.Replace(source, "1.0.0", "9.0.0", 1), "uninstalled": source + " ",
	} {
		o := writeList(t)
		if name == "uninstalled" {
			_ = os.Remove(o.List)
		}
		before, _ := os.ReadFile(o.List)
		writeFile(t, o.Source, text)
		isOutdated, err := o.Refresh(time.Now())
		if after, _ := os.ReadFile(o.List); isOutdated || err == nil || string(after) != string(before) {
			t.Errorf("%s: outdated %t, %v, list %s", name, isOutdated, err, after)
		}
	}
}

// Whatever Build accepts becomes an owned list that ends with the entry, and has it only once.
func FuzzBuild(f *testing.F) {
	for _, seed := range []string{source, `{"name":"n","plugins":[` + entry + `,{"type":"a"}]}`, `{"name":"n","type":"a"}`, `null`, `{"Name":"n","plugins":null}`} {
		f.Add([]byte(seed), true)
		f.Add([]byte(seed), false)
	}
	f.Fuzz(func(t *testing.T, content []byte, isList bool) {
		name := map[bool]string{true: "a.conflist", false: "a.conf"}[isList]
		text, err := ownedlist.NewOrigin("own.conflist", name, content).Build(content, []byte(entry))
		if err != nil {
			return
		}
		if !ownedlist.IsOwned("own.conflist", text) {
			t.Fatalf("%q is not owned", text)
		}
		list, err := libcni.NetworkConfFromBytes(text)
		if err != nil {
			return // the source has an invalid plugin
		}
		for i, p := range list.Plugins {
			if (p.Network.Type == ownedlist.PluginType) != (i == len(list.Plugins)-1) {
				t.Fatalf("%q became %s", content, text)
			}
		}
	})
}
