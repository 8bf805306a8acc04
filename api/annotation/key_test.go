package annotation_test

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/annotation"
)

// A slip of one or two letters leads to the key that was meant, and any other key to none.
func TestMeant(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]string{
		"endpoint.aether.io/prots":   annotation.KeyPorts,
		"endpoint.aether.io/prot":    annotation.KeyPort,
		"endpoints.aether.io/port":   annotation.KeyPort,
		"Endpoint.Aether.io/Service": annotation.KeyService,
		"aether.io/manged":           annotation.KeyManaged,
		"endpoint.aether.io/colour":  "",
		"aether.io/":                 "",
	} {
		if got := annotation.Meant(key); got != want {
			t.Errorf("%s: got %q, want %q", key, got, want)
		}
	}
}
