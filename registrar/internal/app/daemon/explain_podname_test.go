package daemon

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/scripts/harness/netnstest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// The name of a pod works while the pod is not Ready or is terminating, and a pod's call to its
// own name bypasses the mesh.
func TestExplainPodNames(t *testing.T) {
	caller, idle := newClientPod(netnstest.New(t).Path), newPod("c2", "10.1.0.3", netnstest.New(t).Path)
	caller.Hostname = "checkout-1"
	idle.Name, idle.Hostname, idle.Service.Name, idle.Hops = "idle-1", "idle-1", "idle", map[uint16]model.Hop{}
	r := newRunner(t, func(runConfig) []model.Pod { return []model.Pod{caller, idle} })
	r.start(t)
	member := func(name, address string, health model.Health, flags string) model.Endpoint {
		ep := newRecord(newPod(name, address, ""), "")
		ep.PodName, ep.Node, ep.Service.Name, ep.Ports[0].Health = name, "node2", "db", health
		ep.Metadata = map[string]string{model.HostnameKey: name, model.ListeningKey: flags}
		return ep
	}
	publishRecords(t, r, member("db-0", "10.2.0.1", model.Unhealthy, "1"), member("db-1", "10.2.0.2", model.Draining, ""), member("db-2", "10.2.0.3", model.Unhealthy, ""))
	wait.Until(t, "two services and four pods have names", func() bool { return r.publisher.Count() == 6 })
	const suffix = ".default.aether.internal"
	for _, tt := range []struct {
		caller, call string
		works        bool
		want         string
	}{
		{"checkout-1", "db", false, "it is not Ready"},
		{"checkout-1", "db-0.db" + suffix, true, "reaches port 8080 of default/db-0.db"},
		{"checkout-1", "db-1.db" + suffix, true, "reaches port 8080 of default/db-1.db"},
		{"checkout-1", "db-2.db" + suffix, false, "default/db-2: nothing listens on the port"},
		{"checkout-1", "checkout-1.checkout" + suffix + ":7777", true, "connects directly to its own port 7777, bypassing the mesh"},
		{"idle-1", "idle-1.idle" + suffix, false, "the default port does not apply: call idle-1.idle" + suffix + ":8080"},
		{"idle-1", "idle-1.idle" + suffix + ":8080", false, "default/idle-1 does not serve port 8080"},
	} {
		facts, err := r.collectFacts(t.Context(), tt.caller, tt.call)
		if err != nil {
			t.Fatal(err)
		}
		facts.Missing, facts.Caller.Capture = nil, ""
		facts.LearnRules("node2", nil)
		if got := explain.Explain(facts); got.Works != tt.works || !strings.Contains(got.Verdict, tt.want) {
			t.Errorf("%s calls %s: works %t, %s\nwant %s", tt.caller, tt.call, got.Works, got.Verdict, tt.want)
		}
	}
}
