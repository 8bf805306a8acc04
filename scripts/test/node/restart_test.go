package node

import (
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// fromPayments requires a response from a pod of payments to every call.
func fromPayments() load.Want { return load.Want{From: []string{"payments-*"}} }

// requestsTo returns how many requests the pod's servers have received.
func requestsTo(p *node.Pod) int {
	count := 0
	for _, s := range p.Servers() {
		count += strings.Count(s.Log(), "msg=request")
	}
	return count
}

// awaitRequest waits until the pod gets another request.
func awaitRequest(t *testing.T, p *node.Pod) {
	t.Helper()
	before := requestsTo(p)
	wait.Within(t, readyTimeout, func() string {
		if requestsTo(p) == before {
			return p.Spec.Name + " gets no request"
		}
		return ""
	})
}

// patientDrain lets DEL wait for an Envoy that a busy machine has stalled.
const patientDrain = "--drain-wait=3s"

// A pod that is deleted under load is drained: if the service has another pod, no request
// fails.
func TestDeleteUnderLoad(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{patientDrain}})
	other := addPod(t, n, multiPort("payments-1"))
	deleted := addPod(t, n, multiPort("payments-2"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 2)
	requests := load.Get(t, client, "-rate", "500", "-c", "4", "http://payments.aether.internal/")
	awaitRequest(t, deleted)
	// In Kubernetes, the containers' preStop hooks leave the mesh time to drain. Without
	// Kubernetes, DEL drains the pod.
	if err := deleted.Del(t.Context()); err != nil {
		t.Fatal(err)
	}
	awaitRequest(t, other)
	requests.Stop(t, load.Want{From: []string{"payments-1:8080", "payments-2:8080"}})
}

// When a rollout adds a port, requests for it get a 503 until the first pod serves it, and
// then a 200. No request is reset or reaches a pod that does not advertise the port.
func TestNewPortMidRollout(t *testing.T) {
	n := startNode(t, node.Options{})
	addPod(t, n, paymentsPod("payments-1", "8080", "http:8080", "http:9090"))
	client := addClient(t, n, "client")
	waitHealthy(t, n, 8080, 1)
	requests := load.Get(t, client, "-rate", "200", "-c", "2", "-keepalive=false", "http://payments.aether.internal:9090/")
	wait.Within(t, readyTimeout, func() string {
		const refused = "http.out_http.downstream_rq_5xx"
		got, err := n.EnvoyAdmin(t.Context(), "/stats?filter=^"+refused+"$")
		if err != nil {
			t.Fatal(err)
		}
		if got = strings.TrimSpace(got); got == "" || got == refused+": 0" {
			return "no request before the port exists"
		}
		return ""
	})
	added := addPod(t, n, paymentsPod("payments-2", "8080,9090", "http:8080", "http:9090"))
	awaitRequest(t, added)
	got := requests.Stop(t, load.Want{From: []string{"payments-2:9090"}, Failures: map[string]int{"503": load.Unlimited}})
	if got.Answers["503"] == 0 {
		t.Errorf("answers %v, want some 503", got.Answers)
	}
}
