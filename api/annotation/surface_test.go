package annotation

import (
	"testing"

	"github.com/portolan-mesh/portolan/testdata"
)

// Each annotation of an earlier release is read.
func TestSurface(t *testing.T) {
	err := testdata.CheckSurface("annotation", func(key string) bool {
		_, isServiceKey := CutServiceKey(key + "payments")
		return isKnownKey(key) || isServiceKey || key == KeyHTTPPorts
	})
	if err != nil {
		t.Error(err)
	}
}
