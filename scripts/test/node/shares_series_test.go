package node

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/portolan-mesh/portolan/api/access"
	"github.com/portolan-mesh/portolan/api/annotation"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/nodetest"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// scanPorts lets a pod of ops scan 2,500 ports of a protected pod of shop. Afterward, a refusal at another pod is counted
// with its port, and a refusal at the scanned pod without it.
func scanPorts(t *testing.T, n neighbors) {
	t.Helper()
	addProtected := func(name string) *node.Pod {
		spec := servingPod(name, "tcp:5432")
		spec.Namespace, spec.Annotations = shop, map[string]string{annotation.KeyAllow: "*=none"}
		p := n.AddEditedPod(t, n.node, spec, func(p *corev1.Pod) {
			p.Spec.ServiceAccountName, p.Spec.Containers[0].Ports = name, []corev1.ContainerPort{{ContainerPort: 5432}}
		})
		n.SetReady(t, p)
		return p
	}
	scanned, other, scanner := addProtected("scanned"), addProtected("other"), n.addNamed(t, ops, servingPod("scanner"))
	nodetest.AwaitCaptured(t, scanner, other, scanned) // all pods of the node share the destination map
	const workers, ports, refused = 4, 2500, "portolan_access_refused_total"
	var scan sync.WaitGroup
	for first := range uint16(workers) {
		scan.Go(func() {
			for number := 1000 + first; number < 1000+ports; number += workers {
				callUntilClosed(t, scanner, podAddress(scanned, number))
			}
		})
	}
	scan.Wait()
	callUntilClosed(t, n.client, podAddress(other, 5432))
	callUntilClosed(t, n.client, podAddress(scanned, 5432))

	nodetest.AwaitMetric(t, ports, refused, `source_namespace="ops"`, `destination_service="scanned"`)
	nodetest.AwaitMetric(t, 1, refused, `source_service="buyer"`, `destination_service="other"`, `port="5432"`)
	nodetest.AwaitMetric(t, 1, refused, `source_service="buyer"`, `destination_service="scanned"`)
	type caller struct {
		Caller  access.Caller
		Refused int
	}
	type port struct {
		Number  uint16
		Callers []caller
	}
	type service struct {
		Name     string
		Ports    []port
		Unlisted []caller
	}
	isBuyer := func(c caller) bool { return strings.HasSuffix(c.Caller.ID, "/sa/buyer") && c.Refused > 0 }
	found := 0
	for _, s := range nodetest.QueryRegistrar[struct{ Services []service }](t, n.node, "access", "-n", shop).Services {
		hasPort := slices.ContainsFunc(s.Ports, func(p port) bool { return p.Number == 5432 && slices.ContainsFunc(p.Callers, isBuyer) })
		if s.Name == "other" && hasPort || s.Name == "scanned" && slices.ContainsFunc(s.Unlisted, isBuyer) {
			found++
		}
	}
	if found != 2 {
		t.Errorf("access lists %d of the client's 2 refusals", found)
	}
}

// callUntilClosed connects to an address, and waits until the mesh refuses the connection.
func callUntilClosed(t *testing.T, from *node.Pod, address string) {
	t.Helper()
	if conn, err := node.Dial(t.Context(), from.Netns, "tcp", address); err == nil {
		_, _ = io.Copy(io.Discard, conn)
		_ = conn.Close()
	}
}

// A namespace's series outlast its last pod on the node, and then a restart of the registrar.
func TestSeriesOutlastPods(t *testing.T) {
	n := startNode(t, node.Options{RegistrarFlags: []string{nodetest.MetricsFlag}})
	addClient(t, n, "stays")
	job := addPod(t, n, node.PodSpec{Name: "job", Namespace: ops, Annotations: map[string]string{annotation.KeyPorts: "none"}})
	_, _ = job.Curl(t.Context(), "http://127.0.0.1:15001/") // the mesh refuses the name
	nodetest.AwaitMetric(t, 1, "portolan_refused_requests_total", `source_namespace="ops"`)
	wantKept := func() {
		t.Helper()
		wait.Within(t, readyTimeout, func() string {
			stats, err := n.EnvoyAdmin(t.Context(), "/stats?filter=^listener_manager.total_listeners_(active|draining)$")
			if must(t, err); !strings.Contains(stats, "active: 3\n") || !strings.Contains(stats, "draining: 0\n") {
				return fmt.Sprintf("want the remaining pod's two listeners and the holder, got\n%s", stats)
			}
			return ""
		})
		// The metrics page is cached, and could be older than the drained listeners.
		stats, err := n.EnvoyAdmin(t.Context(), "/stats?filter=^portolan.refused_requests")
		if must(t, err); !strings.Contains(stats, "source|ops/") {
			t.Fatalf("the series is gone:\n%s", stats)
		}
	}
	must(t, job.Delete(t.Context()))
	wantKept()
	must(t, n.Registrar.Stop(t.Context()))
	must(t, n.StartRegistrar(t.Context()))
	must(t, addClient(t, n, "barrier").Delete(t.Context())) // Envoy now has the new registrar's listeners
	wantKept()
}
