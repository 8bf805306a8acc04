package collect

import (
	"testing"

	"github.com/portolan-mesh/portolan/api/access"
)

// A pod's probes depend on the token unless it admits everyone, or an entry lists the node's address.
func TestNeedsToken(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]bool{
		"*=anyone":                       false,
		"*=mesh":                         true,
		"8080=mesh 10.0.0.0/8; *=none":   true,
		"8080=mesh 127.0.0.0/16; *=none": false,
	} {
		p := newPod("1", "127.0.0.2")
		var err error
		if p.Access.Rule, err = access.Parse(text, access.Origin{}); err != nil {
			t.Fatal(err)
		}
		if got := needsToken(p); got != want {
			t.Errorf("%s: got %t", text, got)
		}
	}
}
