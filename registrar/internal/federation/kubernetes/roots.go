package kubernetes

import (
	"os"
	"path/filepath"
	"strings"

	"k8s.io/apimachinery/pkg/util/validation"

	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/api/limit"
	"github.com/portolan-mesh/portolan/api/pemtext"
)

// rootFiles reads the certificates of FederationPeers whose roots field names a key. The ConfigMap and the
// Secret are mounted in a directory, so that no service account needs permission to read them. It is not safe
// for concurrent use.
type rootFiles struct {
	dir string
	// used holds the contents that fillRoots last read, by key. An unreadable key has an empty value.
	used map[string]string
}

// fillRoots replaces a key name in peer.Roots with the certificates under that key, and normalizes the PEM.
func (f *rootFiles) fillRoots(peer *federationv1alpha1.Peer) error {
	key := peer.Roots
	if strings.Contains(key, "-----BEGIN") {
		peer.Roots = string(pemtext.Normalize([]byte(key)))
		return nil
	}
	if len(validation.IsConfigMapKey(key)) > 0 { // the CRD refuses this, but a stored object may have it
		return limit.Errorf("spec.roots", "it is neither certificates as PEM nor the name of a key; write what `registrar federation roots` prints in the peer's mesh")
	}
	f.used[key] = f.readKey(key)
	peer.Roots = string(pemtext.Normalize([]byte(f.used[key])))
	if peer.Roots == "" {
		return limit.Errorf("spec.roots", "neither the ConfigMap nor the Secret portolan-peer-roots has the key %q; add it, or write the certificates themselves. A new key takes up to two minutes to reach all nodes", key)
	}
	return nil
}

func (f *rootFiles) readKey(key string) string {
	if f.dir == "" {
		return ""
	}
	text, err := os.ReadFile(filepath.Join(f.dir, key))
	if err != nil {
		return ""
	}
	return string(text)
}

// hasChanged reports whether any key has changed since fillRoots read it.
func (f *rootFiles) hasChanged() bool {
	for key, text := range f.used {
		if f.readKey(key) != text {
			return true
		}
	}
	return false
}
