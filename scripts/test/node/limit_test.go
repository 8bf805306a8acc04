package node

import (
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/portolan-mesh/portolan/scripts/harness/load"
	"github.com/portolan-mesh/portolan/scripts/harness/node"
	"github.com/portolan-mesh/portolan/scripts/harness/wait"
)

// A pod's annotation limits its connections, even after the registrar and Envoy have restarted. Another pod still
// connects. The node's metrics, top and the console count the refusals for the pod.
func TestPodConnectionLimit(t *testing.T) {
	const host = "payments.aether.internal"
	const database = host + ":5432"
	n := startNode(t, node.Options{RegistrarFlags: []string{"--metrics-address=" + metricsAddress}})
	addPod(t, n, multiPort("payments-1"))
	neighbor := addClient(t, n, "neighbor")
	limited := addPod(t, n, node.PodSpec{Name: "limited", Annotations: map[string]string{
		"endpoint.aether.io/ports": "none", "config.aether.io/max-connections": "1",
	}})
	// The new Envoy can get the limit only from what the first registrar has stored.
	if err := errors.Join(n.Registrar.Kill(), n.Envoy.Kill(), n.StartRegistrar(t.Context()), n.StartEnvoy(t.Context()), n.WaitReady(t.Context())); err != nil {
		t.Fatal(err)
	}
	waitHealthy(t, n, 5432, 1)
	awaitMetric := func(line string) {
		t.Helper()
		wait.Within(t, readyTimeout, func() string {
			if page := scrapeMetrics(t, "http://"+metricsAddress+"/metrics"); !strings.Contains(page, "\n"+line+"\n") {
				return fmt.Sprintf("the metrics lack %q", line)
			}
			return ""
		})
	}
	if _, err := limited.Start("held", n.Binary("podserver"), "tcp", "-duration", "1h", database); err != nil {
		t.Fatal(err)
	}
	awaitMetric(`envoy_connection_limit_active_connections{envoy_connection_limit_prefix="out_tcp"} 1`)
	// One address, because a client that is reset before its connect returns tries the hostname's other address.
	resolved, err := limited.Lookup(t.Context(), host)
	if err != nil || len(resolved.Addresses) == 0 {
		t.Fatalf("look up %s: %+v, %v", host, resolved, err)
	}
	if got, _ := limited.TCP(t.Context(), net.JoinHostPort(resolved.Addresses[0], "5432")); got.Banner != "" {
		t.Errorf("a connection above the limit got %+v", got)
	}
	if got, err := neighbor.TCP(t.Context(), database); err != nil || got.Banner == "" {
		t.Errorf("the neighbor got %+v, %v", got, err)
	}
	awaitMetric(`envoy_connection_limit_limited_connections{envoy_connection_limit_prefix="out_tcp"} 1`)
	awaitMetric(`portolan_refused_connections_total{reporter="source",source_namespace="default",source_service="limited",` +
		`destination_namespace="",destination_service="",port="",protocol="",dialled="(unknown)",reason="connection limit"} 1`)

	load.Get(t, limited, "-rate", "10", "http://"+database+"/")
	url := startConsole(t, n)
	awaitTop(t, n, "default", `\n\(unknown\) .*\n +refused: the caller is at its connection limit`)
	awaitPage(t, url+"refused", `default/limited .*the caller is at its connection limit`)
}
