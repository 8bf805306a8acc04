package daemon

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/model"
)

// A registrar that has not listed its node's pods reports that, even if everything else is healthy.
func TestUnlistedPods(t *testing.T) {
	r := newRunner(t, func(runConfig) []model.Pod { return nil })
	t.Cleanup(r.close)
	if problem := r.buildStatus(t.Context()).Registry.Problem; problem != "" {
		t.Errorf("without a cluster: %s", problem)
	}
	r.cluster = newTestCluster(t, "http://127.0.0.1:1") // never contacted, because no component runs
	if problem := r.buildStatus(t.Context()).Registry.Problem; !strings.Contains(problem, "has not listed this node's pods") {
		t.Errorf("got %q", problem)
	}
}
