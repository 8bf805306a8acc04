package annotation

import (
	"testing"

	"github.com/portolan-mesh/portolan/testdata"
)

// Each annotation of an earlier release is read.
func TestSurface(t *testing.T) {
	err := testdata.CheckSurface("annotation", func(key string) bool {
		_, isServiceKey := CutServiceKey(key + "payments")
		_, isLimitKey := CutRateLimitKey(key + "payments")
		return isKnownKey(key) || isServiceKey || isLimitKey || key == KeyHTTPPorts || key == KeyFailover
	})
	if err != nil {
		t.Error(err)
	}
}
