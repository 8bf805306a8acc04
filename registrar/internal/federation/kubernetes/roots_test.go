package kubernetes

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
)

// A peer's roots are inline PEM or the name of a mounted key. A change of that key is detected.
func TestRootFiles(t *testing.T) {
	const pem = "-----BEGIN CERTIFICATE-----\n1"
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "mesh-b.pem"), []byte("\uFEFF"+pem), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(filepath.Dir(dir), "outside"), []byte(pem), 0o600); err != nil {
		t.Fatal(err)
	}
	f := rootFiles{dir: dir, used: map[string]string{}}
	for _, tt := range []struct{ roots, want, problem string }{
		{pem + "2", pem + "2", ""},
		{"\uFEFF" + pem, pem, ""},
		{"mesh-b.pem", pem, ""},
		{"mesh-c.pem", "", `has the key "mesh-c.pem"; add it`},
		{"../outside", "../outside", "neither certificates as PEM nor the name of a key"},
		{"", "", "neither certificates as PEM nor the name of a key"},
	} {
		peer := federationv1alpha1.Peer{Roots: tt.roots}
		err := f.fillRoots(&peer)
		if peer.Roots != tt.want || (err != nil) != (tt.problem != "") || err != nil && !strings.Contains(err.Error(), "spec.roots: ") || err != nil && !strings.Contains(err.Error(), tt.problem) {
			t.Errorf("%q: %q, %v", tt.roots, peer.Roots, err)
		}
	}
	if f.hasChanged() {
		t.Error("nothing has changed")
	}
	if err := os.WriteFile(filepath.Join(dir, "mesh-c.pem"), []byte(pem), 0o600); err != nil {
		t.Fatal(err)
	}
	if !f.hasChanged() {
		t.Error("a missing key is there now")
	}
}
