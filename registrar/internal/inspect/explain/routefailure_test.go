package explain_test

import (
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/portolan-mesh/portolan/registrar/internal/inspect/explain"
	"github.com/portolan-mesh/portolan/registrar/internal/inspect/traffic"
	"github.com/portolan-mesh/portolan/registrar/internal/model"
	"github.com/portolan-mesh/portolan/registrar/internal/record/outcome"
)

// The failing routes are the caller's own, from its node and from the serving nodes. Without a log, the answer says so.
func TestFailingRoutes(t *testing.T) {
	t.Parallel()
	newPod := func(name, service string) model.Pod {
		return model.Pod{Namespace: "default", Name: name, Service: model.ServiceKey{Namespace: "default", Name: service}}
	}
	call := func(caller, port, route string, failed uint64) traffic.Call {
		return traffic.Call{
			Caller: "default/" + caller, Service: "default/payments", Port: port, Route: route, Inbound: route[0] == '/',
			Failures: map[outcome.Failure]uint64{outcome.ServerError: failed},
		}
	}
	calls := []traffic.Call{
		call("checkout", "9090", "/shop.Payments/Refund", 4), call("checkout", "9090", "default/canary/0", 3),
		call("checkout", "8080", "/other-port", 9), call("cron", "9090", "/shop.Payments/Get", 9), call("cron", "9090", "default/canary/1", 9),
	}
	caller, f, there := newPod("checkout-7d9f", "checkout"), newWorkingFacts(t, "payments:9090"), newWorkingFacts(t, "payments:9090")
	f.RouteFailures = explain.ListRouteFailures(f, caller, []model.Pod{caller, newPod("payments-1", "payments")}, calls)
	there.Node = "node2"
	there.RouteFailures = explain.ListRouteFailures(there, caller, []model.Pod{newPod("payments-2", "payments")}, calls)
	f.Learn(there)
	f.SetLogGap("the log is off")
	steps := explain.Explain(f).Steps
	const text = "for this caller in the last two hours, with totals from node1, node2"
	want := explain.Steps{{
		Name: "failing routes", Result: explain.StepWarning, Text: text, TextParts: explain.Line{Aside: text},
		Notes: []string{"/shop.Payments/Refund: 8 failed (the application returned an error)", "default/canary spec.rules[0]: 3 failed (the application returned an error)"},
	}, {Name: "last failures", Result: explain.StepWarning, Text: "the log is off"}}
	if diff := cmp.Diff(want, steps[len(steps)-2:]); diff != "" {
		t.Errorf("-want +got:\n%s", diff)
	}
}
