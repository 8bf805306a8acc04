package node

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// exhaustRoutes nearly fills the share with one route. It then adds four routes without a port, each with 128 regular expressions
// for 32 dual-stack Services with two HTTP ports. Those would take more than 400 MB.
func exhaustRoutes(t *testing.T, n neighbors) {
	t.Helper()
	const fitting, routed = 6, "portolan_routed_services"
	var parents []string
	for i := range 32 {
		name := fmt.Sprint("routed-", i)
		service := n.CreateService(t, ops, name, corev1.ServiceSpec{Ports: routedPorts()})
		t.Cleanup(func() { service.Delete(afterCancel{t}) })
		parents = append(parents, controlplane.ServiceRef(name, 0))
	}
	rule := "matches: [" + strings.Repeat("{path: {type: RegularExpression, value: '/api/v1/orders/[0-9]+/items/[^/]+'}},", 64) + "], " + sendTo(80, "routed-0")
	apply := func(name string, parents []string) {
		route := controlplane.Route{Namespace: ops, Name: name, Parent: strings.Join(parents, ",")}
		n.ApplyRoute(t, route, rule, rule)
		t.Cleanup(func() { n.DeleteRoute(afterCancel{t}, route) })
	}
	before := int(nodetest.SumMetric(t, routed))
	apply("fitting", parents[:fitting])
	nodetest.AwaitMetric(t, before+fitting, routed)
	for i := range 4 {
		apply(fmt.Sprint("large-", i), parents)
	}
	wait.Until(t, "all four routes exceed the share", func() bool {
		return bytes.Contains(nodetest.QueryRegistrar[json.RawMessage](t, n.node, "status"), []byte("routes that do not fit: 4"))
	})
	if got := int(nodetest.SumMetric(t, routed)); got != before+fitting {
		t.Errorf("%d Services have routes, want %d", got, before+fitting)
	}
}

// afterCancel lets a cleanup use helpers that take the test's context, which is canceled by then.
type afterCancel struct{ testing.TB }

// Context implements testing.TB.
func (a afterCancel) Context() context.Context { return context.WithoutCancel(a.TB.Context()) }
