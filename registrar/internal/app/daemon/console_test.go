package daemon

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/reading"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/status/adminclient"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The console gets services, pods and node problems from the running registrar. Without an Envoy, the calls are
// unknown.
func TestConsoleReading(t *testing.T) {
	r := newRunner(t, func(runConfig) []model.Pod { return nil })
	r.start(t)
	ready, waiting := newRecord(newPod("payments-1", "10.2.0.1", ""), ""), newRecord(newPod("payments-2", "10.2.0.2", ""), "")
	ready.PodName, ready.Node, waiting.PodName, waiting.Node = "payments-1", "node2", "payments-2", "node3"
	waiting.Ports[0].Health = model.Unhealthy
	publishRecords(t, r, ready, waiting)
	var got reading.Reading
	wait.Until(t, "both pods are known", func() bool {
		raw, err := adminclient.Fetch(t.Context(), r.cfg.AdminSocket, status.ConsolePath)
		if err != nil {
			t.Fatal(err)
		}
		got = reading.Reading{}
		if json.Unmarshal(raw, &got) != nil || len(got.Services) != 1 {
			return false
		}
		// The pods come from the registry. The ports come from the projection, which lags behind it.
		s := got.Services[0]
		return len(s.Pods) == 2 && len(s.Ports) > 0 && s.Ports[0].Pods == 2
	})
	s := got.Services[0]
	if diff := cmp.Diff([]reading.Port{{Number: 8080, Protocol: "http", Pods: 2, Ready: 1}}, s.Ports); diff != "" || s.Key != "default/payments" || s.Names[0] != "payments.aether.internal" || s.Default != 8080 {
		t.Errorf("%s\n%+v", diff, s)
	}
	if got.Node != "node1" || !strings.Contains(strings.Join(got.Problems, "\n"), "cannot read Envoy's call counters") {
		t.Errorf("node %q, problems %q", got.Node, got.Problems)
	}
}
