package resource_test

import (
	"bytes"
	"encoding/json"
	"flag"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/anypb"

	"github.com/portolan-mesh/portolan/registrar/internal/envoy/xds/resourcetest"
)

const (
	domain      = resourcetest.Domain
	trustDomain = resourcetest.TrustDomain
)

var update = flag.Bool("update", false, "rewrite the golden files")

// The shapes equal the golden files, and no golden file is left over. Golden files are reviewed like code.
func TestGolden(t *testing.T) {
	t.Parallel()
	files := buildGoldenFiles(t, resourcetest.BuildShapes(t))
	for _, name := range slices.Sorted(maps.Keys(files)) {
		checkGolden(t, name+".yaml", files[name].formatYAML(t))
	}
	err := fs.WalkDir(os.DirFS("testdata"), ".", func(path string, _ fs.DirEntry, err error) error {
		name, isYAML := strings.CutSuffix(path, ".yaml")
		switch {
		case err != nil || !isYAML || files[name].exists():
			return err
		case *update:
			return os.Remove(filepath.Join("testdata", path))
		}
		t.Errorf("no shape produces testdata/%s; run with -update to delete it", path)
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

func checkGolden(t *testing.T, name string, got []byte) {
	t.Helper()
	path := filepath.Join("testdata", name)
	if *update {
		if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, got, 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(got, want) {
		t.Errorf("differs from %s; run with -update and review the change\n%s", path, firstDifference(string(got), string(want)))
	}
}

func firstDifference(got, want string) string {
	g, w := strings.Split(got, "\n"), strings.Split(want, "\n")
	for i := range max(len(g), len(w)) {
		if i >= len(g) || i >= len(w) || g[i] != w[i] {
			return "line " + resourcetest.FormatPort(uint16(i+1)) + "\n got  " + lineAt(g, i) + "\n want " + lineAt(w, i)
		}
	}
	return ""
}

func lineAt(lines []string, i int) string {
	if i < len(lines) {
		return lines[i]
	}
	return "(nothing)"
}

// canonicalJSON returns protojson without its random whitespace.
func canonicalJSON(tb testing.TB, m proto.Message) []byte {
	tb.Helper()
	raw, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err != nil {
		tb.Fatal(err)
	}
	var out bytes.Buffer
	if err := json.Indent(&out, raw, "", " "); err != nil {
		tb.Fatal(err)
	}
	out.WriteByte('\n')
	return out.Bytes()
}

// marshalMessages returns the bytes that Envoy would receive.
func marshalMessages(tb testing.TB, messages ...proto.Message) string {
	tb.Helper()
	var out []byte
	for _, m := range messages {
		data, err := proto.MarshalOptions{Deterministic: true}.Marshal(m)
		if err != nil {
			tb.Fatal(err)
		}
		out = append(out, data...)
	}
	return string(out)
}

// Every resource, and every message packed into it, satisfies Envoy's validation rules. A violation would make
// Envoy reject the whole response.
func TestValidate(t *testing.T) {
	t.Parallel()
	for _, s := range resourcetest.BuildShapes(t) {
		t.Run(s.Name, func(t *testing.T) {
			for _, r := range s.Resources {
				eachMessage(t, r, func(m proto.Message) {
					v, ok := m.(interface{ ValidateAll() error })
					if !ok {
						return // a well-known type
					}
					if err := v.ValidateAll(); err != nil {
						t.Errorf("%T: %v", m, err)
					}
				})
			}
		})
	}
}

// eachMessage visits m and every message in it, including messages packed into an Any.
func eachMessage(tb testing.TB, m proto.Message, visit func(proto.Message)) {
	tb.Helper()
	if packed, ok := m.(*anypb.Any); ok {
		inner, err := packed.UnmarshalNew()
		if err != nil {
			tb.Fatalf("unpack %s: %v", packed.GetTypeUrl(), err)
		}
		m = inner
	}
	visit(m)
	m.ProtoReflect().Range(func(field protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		switch {
		case field.IsMap() && field.MapValue().Message() != nil:
			value.Map().Range(func(_ protoreflect.MapKey, v protoreflect.Value) bool {
				eachMessage(tb, v.Message().Interface(), visit)
				return true
			})
		case field.IsList() && field.Message() != nil:
			for i := range value.List().Len() {
				eachMessage(tb, value.List().Get(i).Message().Interface(), visit)
			}
		case !field.IsMap() && !field.IsList() && field.Message() != nil:
			eachMessage(tb, value.Message().Interface(), visit)
		}
		return true
	})
}

// copyReversed returns a reversed copy.
func copyReversed[T any](in []T) []T {
	out := slices.Clone(in)
	slices.Reverse(out)
	return out
}
