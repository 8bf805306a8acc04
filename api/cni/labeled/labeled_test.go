package labeled_test

import (
	"maps"
	"os"
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/api/cni/labeled"
	cniv1 "github.com/portolan-mesh/portolan/api/cni/v1"
)

// A pod's annotation overrides its entry, and its entry overrides its namespace's.
func TestCovers(t *testing.T) {
	t.Parallel()
	list := labeled.List{"shop": labeled.Services, "shop/db": labeled.None, "blog": labeled.Hostnames, "jobs/mailer": labeled.Services}
	for _, tt := range []struct {
		namespace, name, annotation string
		want                        bool
	}{
		{"shop", "web", "", true},
		{"shop", "db", "", false},
		{"shop", "web", "false", false},
		{"shop", "web", "maybe", true},
		{"blog", "web", "false", true},
		{"jobs", "mailer", "", true},
		{"jobs", "backup", "", false},
		{"jobs", "backup", "maybe", false},
		{"jobs", "backup", "true", true},
	} {
		req := &cniv1.AddRequest{CniArgs: map[string]string{cniv1.ArgNamespace: tt.namespace, cniv1.ArgName: tt.name}}
		if tt.annotation != "" {
			req.Annotations = map[string]string{annotation.KeyServices: tt.annotation}
		}
		if got := list.Covers(req); got != tt.want {
			t.Errorf("%+v: got %t", tt, got)
		}
	}
}

// Read returns what Encode wrote, takes a missing file for an empty list, and rejects every truncated file.
func TestRead(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	if got, err := labeled.Read(dir); len(got) != 0 || err != nil {
		t.Errorf("without a file: %v, %v", got, err)
	}
	want := labeled.List{"shop": labeled.Services, "shop/db": labeled.None}
	text, err := want.Encode()
	if err != nil {
		t.Fatal(err)
	}
	for size := range text {
		if err := os.WriteFile(labeled.Path(dir), text[:size], 0o600); err != nil {
			t.Fatal(err)
		}
		got, err := labeled.Read(dir)
		if isComplete := size == len(text)-1; isComplete != (err == nil) || isComplete && !maps.Equal(got, want) {
			t.Errorf("%q: got %v, %v", text[:size], got, err)
		}
	}
}
