package installer

import (
	"bytes"
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/containernetworking/cni/libcni"

	"github.com/portolan-mesh/portolan/api/cni/ownedlist"
	"github.com/portolan-mesh/portolan/testdata"
)

const entryText = `{"type":"portolan","capabilities":{"dns":true,"io.kubernetes.cri.pod-annotations":true}}`

// Configuration lists of primary plugins.
var (
	flannel = primaryList("flannel")
	cilium  = primaryList("cilium")
)

func primaryList(plugin string) string {
	text, err := testdata.CNI.ReadFile("cni/" + plugin + ".conflist")
	if err != nil {
		panic(err)
	}
	return string(text)
}

// The written entry has the type, the capabilities, and only those values that differ from
// the plugin's defaults.
func TestEntry(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name  string
		entry Entry
		want  string
	}{
		{"defaults", Entry{}, entryText},
		{
			"everything",
			Entry{Socket: "/s", SpoolDir: "/sp", NetnsDir: "/n", StateDir: "/st", BypassNamespaces: []string{"kube-system", "mesh"}},
			strings.TrimSuffix(entryText, "}") + `,"socket":"/s","spoolDir":"/sp","netnsDir":"/n","stateDir":"/st","bypassNamespaces":["kube-system","mesh"]}`,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := tt.entry.JSON()
			if err != nil || string(got) != tt.want {
				t.Errorf("%s, %v, want %s", got, err, tt.want)
			}
			if !ownedlist.IsEntry(got) {
				t.Error("the entry is not recognized as ours")
			}
		})
	}
}

// insertEntry adds the entry after another plugin exactly once, keeps every foreign byte, and returns a
// correct list unchanged.
func TestInsert(t *testing.T) {
	t.Parallel()
	const old = `{"type":"portolan","socket":"/old"}`
	tests := []struct{ name, in, want string }{
		{"as its author formats", flannel, strings.Replace(flannel, "true}\n    }\n  ]", "true}\n    },\n    "+entryText+"\n  ]", 1)},
		{"one plugin on one line", `{"name":"n","plugins":[{"type":"a"}]}`, `{"name":"n","plugins":[{"type":"a"},` + entryText + `]}`},
		{"as between the plugins before", `{"plugins":[{"type":"a"} , {"type":"b"}]}`, `{"plugins":[{"type":"a"} , {"type":"b"} , ` + entryText + `]}`},
		{"right already, in another spelling", `{"plugins":[{"type":"a"},{ "capabilities":{"io.kubernetes.cri.pod-annotations":true, "dns":true}, "type":"portolan"}]}`, ""},
		{"another plugin after ours", `{"plugins":[{"type":"a"},` + entryText + `,{"type":"z"}]}`, ""},
		{"outdated", `{"plugins":[{"type":"a"}, ` + old + ` ,{"type":"z"}]}`, `{"plugins":[{"type":"a"}, ` + entryText + ` ,{"type":"z"}]}`},
		{"twice", `{"plugins":[{"type":"a"},` + old + `, ` + entryText + `]}`, `{"plugins":[{"type":"a"},` + entryText + `]}`},
		{"first", `{"plugins":[ ` + old + `, {"type":"a"}]}`, `{"plugins":[ {"type":"a"}, ` + entryText + `]}`},
		{"first and twice", `{"plugins":[` + old + `,` + old + `,{"type":"a"},{"type":"b"}]}`, `{"plugins":[{"type":"a"},{"type":"b"},` + entryText + `]}`},
		{"the key twice: runtimes take the last", `{"plugins":[{"type":"x"}],"plugins":[{"type":"a"}]}`, `{"plugins":[{"type":"x"}],"plugins":[{"type":"a"},` + entryText + `]}`},
		{"the key escaped", `{"plug\u0069ns":[{"type":"a"}]}`, `{"plug\u0069ns":[{"type":"a"},` + entryText + `]}`},
		{"our name in capitals of the key", `{"plugins":[{"type":"a"},{"Type":"portolan"}]}`, `{"plugins":[{"type":"a"},` + entryText + `]}`},
		{"numbers keep their digits", `{"mtu":1.50e+03,"plugins":[{"type":"a","id":12345678901234567890}]}`, `{"mtu":1.50e+03,"plugins":[{"type":"a","id":12345678901234567890},` + entryText + `]}`},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if tt.want == "" {
				tt.want = tt.in
			}
			got, err := insertEntry([]byte(tt.in), []byte(entryText))
			if err != nil || string(got) != tt.want {
				t.Fatalf("%v\n%s\nwant\n%s", err, got, tt.want)
			}
			l, err := parseList(got)
			if err != nil || !l.isChained() {
				t.Errorf("not chained afterwards: %v", err)
			}
		})
	}
}

// Each primary's list gets the entry at its end, libcni accepts it, and removing the entry gives
// the primary's text back.
func TestInsertIntoPrimaries(t *testing.T) {
	t.Parallel()
	for _, primary := range []string{"bridge", "calico", "cilium", "flannel"} {
		text := []byte(primaryList(primary))
		before, err := libcni.NetworkConfFromBytes(text)
		if err != nil {
			t.Fatal(err)
		}
		chained, err := insertEntry(text, []byte(entryText))
		if err != nil {
			t.Fatalf("%s: %v", primary, err)
		}
		after, err := libcni.NetworkConfFromBytes(chained)
		if err != nil || len(after.Plugins) != len(before.Plugins)+1 || after.Plugins[len(before.Plugins)].Network.Type != "portolan" {
			t.Errorf("%s: %v\n%s", primary, err, chained)
		}
		if back, err := removeEntry(chained); err != nil || !bytes.Equal(back, text) {
			t.Errorf("%s: %v, removing the entry leaves\n%s", primary, err, back)
		}
	}
}

// A text that cannot be a chain with our plugin is refused with an error, and never edited.
func TestInsertRefuses(t *testing.T) {
	t.Parallel()
	for _, in := range []string{
		``, ` `, `{`, `null`, `[]`, `"x"`, `{}`, `{"plugins":{}}`, `{"plugins":[]}`, `{"plugins":null}`, `{"plugins":[{"type":"a"}]} x`,
		"\xef\xbb\xbf" + flannel, `{"plugins":[` + entryText + `]}`,
	} {
		if got, err := insertEntry([]byte(in), []byte(entryText)); err == nil {
			t.Errorf("%q became %q", in, got)
		}
	}
	if _, err := removeEntry([]byte(`{"plugins":[` + entryText + `]}`)); !errors.Is(err, errAlone) {
		t.Errorf("removing the only plugin: %v", err)
	}
}

// A single configuration becomes the list that libcni itself would convert it to, followed by our entry. A
// list keeps its network.
func TestOwnedList(t *testing.T) {
	t.Parallel()
	tests := []struct{ name, file, text string }{
		{"single", "10-x.conf", ` {"cniVersion":"0.4.0","name":"k8s-pod-network","type":"calico","ipam":{"type":"calico-ipam"},"mtu":0} ` + "\n"},
		{"list", "10-x.conflist", flannel},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			dir := t.TempDir()
			writeFile(t, dir, tt.file, tt.text)
			f, err := readConfDir(dir)
			if err != nil || f.source == nil {
				t.Fatalf("no source: %v", err)
			}
			text, err := ownedlist.NewOrigin("/02-own.conflist", tt.file, f.source.text).Build(f.source.text, []byte(entryText))
			if err != nil {
				t.Fatal(err)
			}
			if !ownedlist.IsOwned("02-own.conflist", text) || ownedlist.IsOwned("03-copy.conflist", text) || ownedlist.IsOwned(tt.file, []byte(tt.text)) {
				t.Error("an owned list is not recognized")
			}
			got, err := libcni.NetworkConfFromBytes(text)
			if err != nil {
				t.Fatal(err)
			}
			want, err := loadConfList(dir)
			if err != nil {
				t.Fatal(err)
			}
			if got.Name != want.Name || got.CNIVersion != want.CNIVersion || len(got.Plugins) != len(want.Plugins)+1 {
				t.Fatalf("network %s %s of %d plugins, want %s %s and one more than %d",
					got.Name, got.CNIVersion, len(got.Plugins), want.Name, want.CNIVersion, len(want.Plugins))
			}
			for n, p := range want.Plugins {
				if !equalJSON(got.Plugins[n].Bytes, p.Bytes) {
					t.Errorf("plugin %d is %s, want %s", n, got.Plugins[n].Bytes, p.Bytes)
				}
			}
		})
	}
}

// For any text: an edit keeps the meaning of all foreign parts, the result is JSON that libcni accepts if it
// accepted the original, a second edit changes nothing, and removeEntry undoes the edit completely.
func FuzzInsert(f *testing.F) {
	for _, seed := range []string{
		flannel, `{"plugins":[{"type":"a"}]}`, `{"plugins":[` + entryText + `,{"type":"a"},{"Type":"portolan"}]}`,
		`{"name":"n","cniVersion":"1.0.0","plugins":[{"type":"a"},{"type":"b"} , {"type":"c"}],"x":[1e999]}`,
		`{"plugins":[1,null,"x",[]],"plugins":5}`, `{"plugins":[{"type":"portolan"},{"type":"portolan"},0]}`, "{\"plugins\":\t[\n0]}",
		`{"plugins":[{"type":"\ud800"}]}`, `[]`, ``,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, in []byte) {
		orig := bytes.Clone(in)
		out, err := insertEntry(in, []byte(entryText))
		if !bytes.Equal(in, orig) {
			t.Fatal("the input was changed")
		}
		if err != nil {
			return
		}
		if !json.Valid(out) {
			t.Fatalf("%q became %q, which is no JSON", in, out)
		}
		if got, want := foreignEntries(t, out), foreignEntries(t, in); got != want {
			t.Fatalf("others' part was\n%s\nand became\n%s", want, got)
		}
		again, err := insertEntry(out, []byte(entryText))
		if err != nil || !bytes.Equal(again, out) {
			t.Fatalf("a second time made %q of %q: %v", again, out, err)
		}
		if _, errIn := libcni.NetworkConfFromBytes(in); errIn == nil {
			if _, err := libcni.NetworkConfFromBytes(out); err != nil {
				t.Fatalf("libcni accepted %q and refuses %q: %v", in, out, err)
			}
		}
		back, err := removeEntry(out)
		if err != nil {
			t.Fatal(err)
		}
		clean, err := removeEntry(in)
		if err != nil {
			t.Fatal(err)
		}
		// If the input has entries of ours, the result may differ in white space.
		if l, _ := parseList(in); !l.hasOurs() && !bytes.Equal(back, in) || !equalJSON(back, clean) && json.Valid(clean) && validNumbers(clean) {
			t.Fatalf("removed from %q leaves %q, want %q", out, back, clean)
		}
	})
}

func (l conflist) hasOurs() bool {
	for _, s := range l.plugins {
		if s.ours {
			return true
		}
	}
	return false
}

func validNumbers(text []byte) bool { _, err := canonicalJSON(text); return err == nil }

// foreignEntries returns the canonical form of a list without our entries.
func foreignEntries(t *testing.T, text []byte) string {
	t.Helper()
	var fields map[string]json.RawMessage
	if err := json.Unmarshal(text, &fields); err != nil {
		t.Fatal(err)
	}
	var plugins []json.RawMessage
	if err := json.Unmarshal(fields["plugins"], &plugins); err != nil {
		t.Fatal(err)
	}
	var keep []json.RawMessage
	for _, p := range plugins {
		if !ownedlist.IsEntry(p) {
			keep = append(keep, p)
		}
	}
	var err error
	if fields["plugins"], err = json.Marshal(keep); err != nil {
		t.Fatal(err)
	}
	out, err := json.Marshal(fields)
	if err != nil {
		t.Fatal(err)
	}
	c, err := canonicalJSON(out)
	if err != nil {
		t.Fatal(err)
	}
	return string(c)
}
