package federation

import (
	"testing"
	"time"

	"github.com/portolan-mesh/portolan/api/annotation"
	federationv1alpha1 "github.com/portolan-mesh/portolan/api/federation/v1alpha1"
	"github.com/portolan-mesh/portolan/scripts/harness/clusterpair"
	"github.com/portolan-mesh/portolan/scripts/harness/controlplane"
	"github.com/portolan-mesh/portolan/scripts/harness/load"
)

// checkRetry checks that a route's retries reach the peer's other pod, although its ingress balances only connections.
func (w failoverWorld) checkRetry(t *testing.T) {
	fault := "8080 from=" + webIdentity + " abort=503 until=" + time.Now().Add(time.Hour).Format(time.RFC3339)
	a := deploy(t, w.A, "flaky", map[string]string{annotation.KeyFault: fault})
	w.A.Export(t, federationv1alpha1.Export{Service: "flaky.shop.svc"})
	b, backend := createImport(t, w.B, "flaky", "mesh-a"), controlplane.Backends(controlplane.ServiceRef("flaky", 80))
	w.B.ApplyRoute(t, controlplane.Route{Namespace: clusterpair.Namespace, Name: "flaky", Parent: controlplane.ServiceRef("flaky", 80)},
		"matches: [{path: {value: /retried}}], retry: {codes: [503], attempts: 3}, "+backend, "matches: [{path: {value: /once}}], "+backend)
	awaitSeries(t, w.B, 2, "portolan_failed_over_ports", `destination_service="flaky"`)
	awaitHTTP(t, w.web, b.Address(80), "404 no route matches")

	url := "http://" + b.Address(80)
	for range 4 { // each of Envoy's workers has its own connection to the failing pod
		if got := load.Get(t, w.web, "-h2", "-n", "1", url+"/once").Stop(t, load.Want{AnyFailure: true}); got.Answers["503"] != 1 {
			t.Fatalf("the failing pod sent %v", got.Answers)
		}
	}
	a.ListEndpoints(t, a.pod.Endpoint, addBackend(t, w.A, "flaky-a2", nil).Endpoint)
	awaitTCP(t, w.web, b.Address(5432), "flaky-a2")
	load.Get(t, w.web, "-h2", "-n", "40", url+"/retried").Stop(t, load.Want{From: []string{"flaky-a2:8080"}})
}

// checkNewAccount checks that no call fails while the peer rolls its pod to another ServiceAccount. The new pod is ready from the
// start, as without a readiness probe, and the old pod has a preStop delay.
func (w failoverWorld) checkNewAccount(t *testing.T) {
	a := deploy(t, w.A, "rolled", nil)
	w.A.Export(t, federationv1alpha1.Export{Service: "rolled.shop.svc"})
	b := createImport(t, w.B, "rolled", "mesh-a")
	awaitHTTP(t, w.web, b.Address(80), "200 rolled-a:8080")
	awaitTCP(t, w.web, b.Address(5432), "rolled-a")
	calls := callSteadily(t, w.web, "http://"+b.Address(80)+"?rate=30", "grpc://"+b.Address(80)+"?rate=10", "tcp://"+b.Address(5432)+"?rate=10")
	calls.AwaitCalls(t, callsPerStep/2)

	next := addBackend(t, w.A, "renamed-a", nil)
	a.ListEndpoints(t, a.pod.Endpoint, next.Endpoint)
	a.ListEndpoints(t, a.pod.Terminating(), next.Endpoint)
	awaitHTTP(t, w.web, b.Address(80), "200 renamed-a:8080")
	awaitTCP(t, w.web, b.Address(5432), "renamed-a")
	w.A.RemovePod(t, a.pod)
	a.ListEndpoints(t, next.Endpoint)
	calls.AwaitCalls(t, callsPerStep/2)
	calls.Stop(t, load.Want{From: []string{"rolled-a:8080", "rolled-a:5432", "renamed-a:8080", "renamed-a:5432"}})
}
