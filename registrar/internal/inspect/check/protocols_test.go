package check

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A port gets one warning for all nodes, and none if any node has seen another protocol.
func TestMergeProtocols(t *testing.T) {
	t.Parallel()
	report := func(web, proxy model.Observation) Result {
		return ProtocolFacts{Unmarked: []status.UnmarkedPort{
			{Service: "shop/web", Port: 80, Observation: web}, {Service: "shop/proxy", Port: 80, Observation: proxy},
		}}.check(status.Document{})
	}
	got := MergeProtocols([]Result{
		report(model.Observation{HTTP2: 1}, model.Observation{HTTP1: 9}), report(model.Observation{HTTP1: 1}, model.Observation{Other: 1}),
	})
	if len(got.Warnings) != 1 || !strings.HasPrefix(got.Warnings[0], "shop/web: port 80 carries HTTP/1 and HTTP/2 ") || !strings.HasSuffix(got.Warnings[0], `"http"}]'`) {
		t.Errorf("warnings: %q", got.Warnings)
	}
}
