package status

import (
	"strings"
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A rule's description has the total timeout that Envoy applies, and says if the rule turns retries off.
func TestDescribeRetries(t *testing.T) {
	t.Parallel()
	for want, retry := range map[string]*model.RouteRetry{
		"times out after 1s":                 nil,
		"times out after 1s, does not retry": {},
		"times out after 9.1s, limits each attempt to 1s, retries up to 2 times": {Attempts: 2},
	} {
		rule := &model.RouteRule{Backends: make([]model.RouteBackend, 1), Timeout: time.Minute, AttemptTimeout: time.Second, Retry: retry}
		if got := strings.Join(listActions(rule), ", "); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
